package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"messagehub"
	"shop/accounts" // from docs/go.md
)

func addDatabaseHandlers(receiver *messagehub.Receiver, hub *messagehub.Client, db *sql.DB) {
	messagehub.Handle(receiver, "open", func(ctx context.Context, message messagehub.Message[string]) error {
		return accounts.Open(ctx, db, message)
	})

	messagehub.Handle(receiver, "forward", func(ctx context.Context, message messagehub.Message[string]) error {
		if _, err := hub.Publish(ctx, message.Content, "direct", nil, messagehub.WithIdempotencyKey(message.ID)); err != nil {
			return err
		}
		return accounts.Once(ctx, db, message.ID, func(tx *sql.Tx) error {
			return messagehub.Outgoing(tx).Publish(ctx, message.Content, "outgoing", nil)
		})
	})

	messagehub.Handle(receiver, "transfer", func(ctx context.Context, message messagehub.Message[int]) error {
		// Faults get time to strike before the commit, and between it and the ack.
		defer time.Sleep(50 * time.Millisecond)
		return accounts.Once(ctx, db, message.ID, func(tx *sql.Tx) error {
			defer time.Sleep(100 * time.Millisecond)
			if err := book(ctx, tx, "debit", message.Content); err != nil {
				return err
			}
			return messagehub.Outgoing(tx).Send(ctx, message.Target, "credit", message.Content)
		})
	})

	messagehub.Handle(receiver, "credit", func(ctx context.Context, message messagehub.Message[int]) error {
		return accounts.Once(ctx, db, message.ID, func(tx *sql.Tx) error {
			return book(ctx, tx, "credit", message.Content)
		})
	})
}

func book(ctx context.Context, tx *sql.Tx, side string, number int) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ($1)", fmt.Sprintf("%s %d", side, number))
	return err
}
