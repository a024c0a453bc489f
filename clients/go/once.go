package messagehub

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
)

// The reply of a record while its handler runs. It is committed only if the handler commits by itself.
const unfinished = ""

// HandleOnce is like [Handle], but runs the handler in one transaction with the record of its message, in
// [ReceiverConfig.Database]. So what it does in the transaction takes effect once, through crashes and with
// any number of replicas. It panics if the receiver has no database.
//
// The transaction commits if the handler returns nil, and is rolled back otherwise. The handler must not end
// it by itself.
//
// In a saga, the record is that of the step. So a compensation runs only after its action, an action never
// after its compensation, and the rejection of an action is final. If the handler of a compensation uses
// HandleOnce, that of its action must, too.
func HandleOnce[Content any](r *Receiver, pattern string, handle func(context.Context, Message[Content], *sql.Tx) error) {
	if handle == nil {
		panic("messagehub: nil handler")
	}
	withoutReply := func(ctx context.Context, message Message[Content], tx *sql.Tx) (any, error) {
		return nil, handle(ctx, message, tx)
	}
	r.add(pattern, handler{call: once(r.database, withoutReply), line: registrationLine(), isOnce: true})
}

// HandleRequestOnce is like [HandleOnce], for a handler that has a reply. A repeat gets the first reply, and
// a compensation finds that of its action in [SagaStep.Replies].
func HandleRequestOnce[Content, Reply any](
	r *Receiver, pattern string, handle func(context.Context, Message[Content], *sql.Tx) (Reply, error),
) {
	if handle == nil {
		panic("messagehub: nil handler")
	}
	r.add(pattern, handler{call: once(r.database, handle), line: registrationLine(), isOnce: true})
}

// A txHandler is a handler with the transaction in which it runs.
type txHandler func(rawMessage) (reply any, err error)

func once[Content, Reply any](
	database *Database, handle func(context.Context, Message[Content], *sql.Tx) (Reply, error),
) handlerFunc {
	if database == nil {
		panic("messagehub: HandleOnce and HandleRequestOnce need ReceiverConfig.Database")
	}

	return func(ctx context.Context, message rawMessage) (any, error) {
		var reply json.RawMessage
		var rejection error

		err := database.transaction(ctx, func(tx *sql.Tx) (err error) {
			// Only a message that is to run is decoded: a repeat or a needless compensation must succeed.
			run := func(message rawMessage) (any, error) {
				return typed(func(ctx context.Context, message Message[Content]) (Reply, error) {
					return handle(ctx, message, tx)
				})(ctx, message)
			}

			if message.Saga == nil {
				reply, err = runUnlessHandled(ctx, tx, message, run)
			} else {
				reply, rejection, err = runStep(ctx, tx, message, run)
			}
			return err
		})
		if err != nil {
			return nil, err
		}

		// Only now, because a rejection must be committed, too.
		return reply, rejection
	}
}

// runUnlessHandled returns the reply that the message's record has, or gets. The end message of a saga has
// two rows: one for its id, and one for its key.
func runUnlessHandled(ctx context.Context, tx *sql.Tx, message rawMessage, run txHandler) ([]byte, error) {
	var newRows []string
	for _, name := range slices.Compact([]string{message.ID, message.deliveredKey()}) {
		// A concurrent repeat waits here until the first transaction has ended. Only a new row has no reply.
		var recorded sql.NullString
		err := tx.QueryRowContext(ctx, `INSERT INTO hub_inbox (message_id) VALUES ($1)
			ON CONFLICT (message_id) DO UPDATE SET reply = coalesce(hub_inbox.reply, '') RETURNING reply`,
			name).Scan(&recorded)

		switch {
		case err != nil:
			return nil, fmt.Errorf("cannot record the message in hub_inbox: %w", err)
		case recorded.Valid && recorded.String == unfinished:
			return nil, Reject(committedEarly("hub_inbox"))
		case recorded.Valid:
			return []byte(recorded.String), recordReply(ctx, tx, newRows, recorded.String)
		}
		newRows = append(newRows, name)
	}

	result, failed, err := runInSavepoint(ctx, tx, message, run)
	if err != nil || failed != nil {
		return nil, cmp.Or(err, failed)
	}

	reply := encodeReply(ctx, message.Envelope, result, maxReplyBytes)
	return reply, recordReply(ctx, tx, newRows, string(reply))
}

func recordReply(ctx context.Context, tx *sql.Tx, rows []string, reply string) error {
	for _, name := range rows {
		if _, err := tx.ExecContext(ctx, "UPDATE hub_inbox SET reply = $1 WHERE message_id = $2", reply, name); err != nil {
			return fmt.Errorf("cannot record the reply in hub_inbox: %w", err)
		}
	}
	return nil
}

// runInSavepoint returns the handler's error as failed, if the transaction can go on without its work.
func runInSavepoint(ctx context.Context, tx *sql.Tx, message rawMessage, run txHandler) (reply any, failed, err error) {
	failed, err = executorOf(tx).savepoint(ctx, "hub_handler", func() (err error) {
		reply, err = run(message)
		return err
	})
	return reply, failed, err
}

func committedEarly(table string) string {
	return "an earlier attempt committed by itself, and did not finish: check its work, and delete its row in " +
		table + " before a replay"
}
