package main

import (
	"context"
	"database/sql"
	"errors"

	"messagehub"
)

type forwarding struct{ Target, Tenant string }

func addForwarders(receiver *messagehub.Receiver, hub *messagehub.Client, db *sql.DB) {
	messagehub.Handle(receiver, "forward", func(ctx context.Context, message messagehub.Message[forwarding]) error {
		target, tenant := message.Content.Target, messagehub.WithTenant(message.Content.Tenant)
		if message.Content.Tenant == "NO_TENANT" {
			tenant = messagehub.NoTenant()
		}
		return errors.Join(forwardDirectly(ctx, hub, target, tenant), forwardByTable(ctx, db, target, tenant))
	})

	forwardWithKey := func(ctx context.Context, message messagehub.Message[string]) (any, error) {
		target := message.Content
		key := func(way string) messagehub.Option { return messagehub.WithIdempotencyKey(way + "-" + target) }

		sent, sendErr := hub.Send(ctx, target, "send", 1, key("send"))
		batch, batchErr := hub.SendBatch(ctx, oneMessage(target), key("batch"))
		saga, sagaErr := hub.StartSaga(ctx, oneStep(target, "saga"), key("saga"))
		return map[string]any{"send": sent, "batch": batch, "saga": saga}, errors.Join(sendErr, batchErr, sagaErr)
	}
	messagehub.HandleRequest(receiver, "forward-with-key", forwardWithKey)
}

func forwardDirectly(ctx context.Context, hub *messagehub.Client, target string, tenant messagehub.Option) error {
	_, sendErr := hub.Send(ctx, target, "send", 1, tenant)
	_, publishErr := hub.Publish(ctx, target+".events", "publish", 1, tenant)
	_, batchErr := hub.SendBatch(ctx, oneMessage(target, tenant))
	_, sagaErr := hub.StartSaga(ctx, oneStep(target, "saga"), tenant)
	return errors.Join(sendErr, publishErr, batchErr, sagaErr, hub.Request(ctx, target, "request", 1, nil, tenant))
}

func forwardByTable(ctx context.Context, db *sql.DB, target string, tenant messagehub.Option) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	outbox := messagehub.Outgoing(tx)
	if err := outbox.Send(ctx, target, "table", 1, tenant); err != nil {
		return err
	}
	if err := outbox.StartSaga(ctx, oneStep(target, "table-saga"), tenant); err != nil {
		return err
	}
	return tx.Commit()
}

func oneMessage(target string, options ...messagehub.Option) []messagehub.BatchMessage {
	return []messagehub.BatchMessage{{Target: target, Type: "batch", Content: 1, Options: options}}
}

func oneStep(target, messageType string) messagehub.Saga {
	action := &messagehub.StepMessage{Type: messageType, Content: 1}
	return messagehub.Saga{Steps: []messagehub.Step{{Name: "a", Target: target, Action: action}}}
}
