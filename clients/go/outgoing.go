package messagehub

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
)

// An Outbox adds messages to the table hub_outgoing, from which `message-hub relay` sends them.
type Outbox struct {
	tx *sql.Tx
}

// Outgoing returns an outbox whose messages are delivered if, and only if, tx commits. The database is PostgreSQL
// or SQLite.
func Outgoing(tx *sql.Tx) Outbox {
	return Outbox{tx}
}

// Send adds a message to a service.
func (o Outbox) Send(ctx context.Context, target, messageType string, content any, options ...Option) error {
	return o.insert(ctx, newMessage(ctx, "target_service", target, messageType, content, options))
}

// Publish adds a message to a topic.
func (o Outbox) Publish(ctx context.Context, topic, messageType string, content any, options ...Option) error {
	return o.insert(ctx, newMessage(ctx, "topic", topic, messageType, content, options))
}

func (o Outbox) insert(ctx context.Context, message fields) error {
	if err := message.check(); err != nil {
		return err
	}
	encoded, err := encodeJSON(message)
	if err != nil {
		return err
	}

	from := inheritedFrom(ctx)
	_, err = o.tx.ExecContext(ctx,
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
