package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"messagehub"
)

func addDatabaseHandlers(receiver *messagehub.Receiver) {
	messagehub.HandleRequestOnce(receiver, "once", once)
	messagehub.HandleRequestOnce(receiver, "step", sagaStep)
	messagehub.HandleOnce(receiver, "own-commit", ownCommit)
	messagehub.HandleOnce(receiver, "slow", slow)
	messagehub.HandleOnce(receiver, "open", open)
	messagehub.HandleOnce(receiver, "transfer", transfer)
	messagehub.HandleOnce(receiver, "credit", credit)
}

func effect(ctx context.Context, tx *sql.Tx, format string, values ...any) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ($1)", fmt.Sprintf(format, values...))
	return err
}

func once(ctx context.Context, message messagehub.Message[any], tx *sql.Tx) (int, error) {
	if err := effect(ctx, tx, "once"); err != nil {
		return 0, err
	}
	if message.Content == "fail" {
		return 0, messagehub.Retry("not yet")
	}
	return os.Getpid(), nil
}

func sagaStep(ctx context.Context, message messagehub.Message[string], tx *sql.Tx) (string, error) {
	saga, ownReply := message.Saga, "-"
	if reply, ok := saga.Replies[saga.Step]; ok {
		if err := json.Unmarshal(reply, &ownReply); err != nil {
			return "", err
		}
	}
	if err := effect(ctx, tx, "%s %s", saga.Phase, ownReply); err != nil {
		return "", err
	}

	switch message.Content {
	case "refuse":
		return "", messagehub.Reject("sold out")
	case "fail":
		return "", messagehub.Retry("not yet")
	}
	return message.Content, nil
}

func ownCommit(ctx context.Context, message messagehub.Message[string], tx *sql.Tx) error {
	if err := effect(ctx, tx, "order"); err != nil {
		return err
	}
	_, err := tx.ExecContext(ctx, message.Content)
	return err
}

// slow returns nil, which must not commit once its context has ended.
func slow(ctx context.Context, _ messagehub.Message[any], tx *sql.Tx) error {
	defer fmt.Println("left slow")
	if err := effect(ctx, tx, "slow"); err != nil {
		return err
	}

	fmt.Println("started slow")
	<-ctx.Done()
	return nil
}

func open(ctx context.Context, message messagehub.Message[string], tx *sql.Tx) error {
	if _, err := tx.ExecContext(ctx, "INSERT INTO accounts (name) VALUES ($1)", message.Content); err != nil {
		return err
	}
	return messagehub.Outgoing(tx).Send(ctx, "mail", "welcome", message.Content)
}

func transfer(ctx context.Context, message messagehub.Message[int], tx *sql.Tx) error {
	// Faults get time to strike before the commit.
	defer time.Sleep(100 * time.Millisecond)

	if err := effect(ctx, tx, "debit %d", message.Content); err != nil {
		return err
	}
	return messagehub.Outgoing(tx).Send(ctx, message.Target, "credit", message.Content)
}

func credit(ctx context.Context, message messagehub.Message[int], tx *sql.Tx) error {
	return effect(ctx, tx, "credit %d", message.Content)
}

// delayAck gives faults time to strike between the commit of a transfer and its ack.
func delayAck(ctx context.Context, message messagehub.Envelope, next func(context.Context) error) error {
	if message.Type == "transfer" {
		defer time.Sleep(50 * time.Millisecond)
	}
	return next(ctx)
}
