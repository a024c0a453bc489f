package messagehub

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// An Outbox adds rows to the table hub_outgoing, from which `message-hub relay` sends them.
type Outbox struct {
	tx interface{ executor() executor }
}

// Outgoing returns an outbox whose messages are delivered if, and only if, tx commits. The database is PostgreSQL
// or SQLite.
func Outgoing(tx *sql.Tx) Outbox {
	return Outbox{sqlTx{tx}}
}

// A PgxTx is a pgx.Tx. A pool or a connection, whose statements would commit by themselves, has no Commit.
type PgxTx[CommandTag interface{ RowsAffected() int64 }] interface {
	Exec(ctx context.Context, sql string, arguments ...any) (CommandTag, error)
	Commit(ctx context.Context) error
}

// OutgoingPgx is like [Outgoing], for a transaction of pgx.
func OutgoingPgx[CommandTag interface{ RowsAffected() int64 }](tx PgxTx[CommandTag]) Outbox {
	return Outbox{pgxTx[CommandTag]{tx}}
}

type sqlTx struct{ tx *sql.Tx }

func (t sqlTx) executor() executor { return executorOf(t.tx) }

type pgxTx[CommandTag interface{ RowsAffected() int64 }] struct{ tx PgxTx[CommandTag] }

func (t pgxTx[CommandTag]) executor() executor {
	return func(ctx context.Context, statement string, arguments ...any) (int64, error) {
		tag, err := t.tx.Exec(ctx, statement, arguments...)
		if err != nil {
			return 0, err
		}
		return tag.RowsAffected(), nil
	}
}

// Send adds a message to a service.
func (o Outbox) Send(ctx context.Context, target, messageType string, content any, options ...Option) error {
	return o.addMessage(ctx, newMessage(ctx, "target_service", target, messageType, content, options))
}

// Publish adds a message to a topic.
func (o Outbox) Publish(ctx context.Context, topic, messageType string, content any, options ...Option) error {
	return o.addMessage(ctx, newMessage(ctx, "topic", topic, messageType, content, options))
}

func (o Outbox) addMessage(ctx context.Context, message fields) error {
	if err := message.check(); err != nil {
		return err
	}
	return o.insert(ctx, message)
}

// StartSaga adds the start of a saga. That has no id before the commit, so give it a Key and an OnEnd.
//
// The options that apply are [WithIdempotencyKey], [WithTenant] and [NoTenant].
func (o Outbox) StartSaga(ctx context.Context, saga Saga, options ...Option) error {
	body, key, err := saga.body(ctx, options)
	if err != nil {
		return err
	}

	row := fields{"saga": body}
	row.setUnlessEmpty("key", saga.Key)
	// Escaped, the key names the same saga as in Client.StartSaga.
	row.setUnlessEmpty("idempotency_key", escapeKey(key))
	if err := row.check(); err != nil {
		return err
	}
	return o.insert(ctx, row)
}

// SignalSaga adds the signal that ends the wait of a step. Its value is JSON of at most 4 KiB.
//
// If saga has an ID, the error matches [ErrSagaStepCompensated] if this service has compensated or rejected the
// step, and [ErrSagaStepSignalled] if it has signalled the step with another value. So a repeat must have the
// same value. Otherwise, the step's compensation waits for this transaction, and then has the value in
// [SagaStep.Signals], even if the signal reaches the hub too late.
//
// A late signal is noticed only if saga has an ID, and the step has a compensation at this service, whose
// receiver has [ReceiverConfig.Database]. A late signal by key, or for another step, stays in the outbox
// for an operator.
func (o Outbox) SignalSaga(ctx context.Context, saga SagaRef, step string, value any) error {
	saga, refErr := saga.normalized()
	signal, err := signalBody(step, value)
	if err := errors.Join(refErr, err); err != nil {
		return err
	}

	if saga.ID != "" {
		if err := recordSignal(ctx, o.tx.executor(), saga.ID, step, signal["value"]); err != nil {
			return err
		}
	}
	return o.addSignal(ctx, saga, signal)
}

// RejectSaga adds a signal for a step that makes the saga compensate.
func (o Outbox) RejectSaga(ctx context.Context, saga SagaRef, step, reason string) error {
	saga, refErr := saga.normalized()
	signal, err := rejectionBody(step, reason)
	if err := errors.Join(refErr, err); err != nil {
		return err
	}

	// It needs no record, because it confirms nothing that a compensation could miss.
	return o.addSignal(ctx, saga, signal)
}

func (o Outbox) addSignal(ctx context.Context, saga SagaRef, signal fields) error {
	if saga.Key != "" {
		signal.setUnlessEmpty("sender_service", saga.Sender)
	}
	return o.insert(ctx, saga.addTo(fields{"saga_signal": signal}))
}

// AbortSaga adds the abort of one of this service's sagas. If it comes too late, the saga completes.
func (o Outbox) AbortSaga(ctx context.Context, saga SagaRef) error {
	saga, err := saga.normalized()
	if err != nil {
		return err
	}

	// The row cannot name a sender, so it would abort this service's saga with the same key.
	if saga.ID == "" && saga.Sender != "" {
		return errors.New("an abort by key in the outbox takes no Sender")
	}
	return o.insert(ctx, saga.addTo(fields{"saga_abort": fields{}}))
}

func (r SagaRef) addTo(row fields) fields {
	row.setUnlessEmpty("saga_id", r.ID)
	row.setUnlessEmpty("key", r.Key)
	return row
}

func (o Outbox) insert(ctx context.Context, row fields) error {
	encoded, err := encodeJSON(row)
	if err != nil {
		return err
	}
	// Only so large a row can have too much content, and the check encodes that again.
	if len(encoded) > maxContentBytes {
		if err := checkContent(row["content"]); err != nil {
			return err
		}
	}

	from := inheritedFrom(ctx)
	_, err = o.tx.executor()(ctx,
		"INSERT INTO hub_outgoing (message, traceparent, tracestate, correlation_id) VALUES ($1, $2, $3, $4)",
		string(encoded), nullable(from.traceparent), nullable(from.tracestate), nullable(from.correlationID))
	if err != nil {
		return fmt.Errorf("cannot insert into hub_outgoing: %w", err)
	}
	return nil
}

// nullable also leaves out a text with NUL, which would abort a transaction of PostgreSQL.
func nullable(text string) sql.NullString {
	return sql.NullString{String: text, Valid: text != "" && !strings.Contains(text, "\x00")}
}
