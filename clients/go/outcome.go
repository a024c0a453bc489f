package messagehub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"unicode/utf8"
)

const (
	maxReplyBytes = 64 << 10

	noReply = "null"
	// What hub_inbox has for a reply that the hub cannot take. All SDKs read it.
	droppedReply = `{"hub_reply_dropped":true}`
)

// An outcome is how a handler has ended, for push and pull. The zero value is a success without a reply.
type outcome struct {
	failure      *failure
	reply        json.RawMessage
	replyDropped bool
}

// succeeded takes the reply of a handler, or the JSON that a record has of it.
func succeeded(ctx context.Context, message Envelope, reply any) outcome {
	encoded := encodeReply(ctx, message, reply, maxReplyBytes)

	switch string(encoded) {
	case noReply:
		return outcome{}
	case droppedReply:
		return outcome{replyDropped: true}
	}
	return outcome{reply: encoded}
}

// encodeReply drops a reply that cannot be sent, because a failure would repeat the work.
func encodeReply(ctx context.Context, message Envelope, reply any, maxBytes int) []byte {
	encoded, err := encodeJSON(reply)
	switch {
	case err != nil:
	case len(encoded) > maxBytes:
		err = errors.New("it is over 64 KiB")
	case !utf8.Valid(encoded):
		err = errors.New("it is not UTF-8")
	case !json.Valid(encoded):
		// The call that reports it could not be encoded, and would hold up other results.
		err = errors.New("it is nested too deeply")
	default:
		return encoded
	}

	slog.WarnContext(ctx, "the message is done, but its reply is dropped", "message_id", message.ID, "error", err)
	return []byte(droppedReply)
}

// checkDone refuses an iterator or a channel as a reply, because its work may never run. An error in
// the place of the reply counts as that error.
func checkDone(reply any) error {
	if err, ok := reply.(error); ok && !isNilPointer(reply) {
		return err
	}
	if kind := reflect.ValueOf(reply).Kind(); kind == reflect.Func || kind == reflect.Chan {
		return fmt.Errorf("the reply is a %T: return its values", reply)
	}
	return nil
}

func isNilPointer(value any) bool {
	reflected := reflect.ValueOf(value)
	return reflected.Kind() == reflect.Pointer && reflected.IsNil()
}

func failedWith(ctx context.Context, message Envelope, err error, line string) outcome {
	if requested := requestedFailure(err); requested != nil {
		if requested.unreadable != "" {
			return unreadable(ctx, message, requested)
		}
		return outcome{failure: requested}
	}

	slog.ErrorContext(ctx, "the handler failed", "message_id", message.ID, "error", err)

	// The type of a wrapper says nothing.
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return bug(fmt.Sprintf("%T from the handler", err), line)
}

// unreadable lets the hub decide what follows, because another release may be able to read the message.
func unreadable(ctx context.Context, message Envelope, failed *failure) outcome {
	slog.WarnContext(ctx, "cannot read the message", "message_id", message.ID, "type", message.Type, "reason", failed.reason)

	// The hub acts on Hub-Unreadable, and only records the status. A saga's step is never rejected for this.
	if message.Saga == nil {
		failed.kind = kindRejected
	}
	return outcome{failure: failed}
}

// describeMismatch leaves out the text of the error, which can quote the content.
func describeMismatch(err error) string {
	detail := fmt.Sprintf("%T", err)
	if mismatch := new(json.UnmarshalTypeError); errors.As(err, &mismatch) {
		detail = strings.TrimSpace(fmt.Sprintf("%s (expected %s)", mismatch.Field, mismatch.Type))
	}
	return "the content is invalid: " + detail
}
