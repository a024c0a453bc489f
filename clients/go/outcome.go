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

const maxReplyBytes = 64 << 10

// An outcome is how a handler has ended, for push and pull. The zero value is a success without a reply.
type outcome struct {
	failure      *failure
	reply        json.RawMessage
	replyDropped bool
}

// succeeded drops a reply that cannot be sent, because a failure would repeat the work.
func succeeded(ctx context.Context, message Envelope, reply any) outcome {
	encoded, err := encodeReply(reply)
	if err != nil {
		slog.WarnContext(ctx, "the message is done, but its reply is dropped", "message_id", message.ID, "error", err)
		// A saga goes on without the reply.
		return outcome{replyDropped: message.Saga == nil}
	}
	return outcome{reply: encoded}
}

func encodeReply(reply any) ([]byte, error) {
	encoded, err := encodeJSON(reply)
	switch {
	case err != nil:
		return nil, err
	case len(encoded) > maxReplyBytes:
		return nil, errors.New("it is over 64 KiB")
	case !utf8.Valid(encoded):
		return nil, errors.New("it is not UTF-8")
	case string(encoded) == "null":
		return nil, nil
	}
	return encoded, nil
}

// checkDone refuses an iterator or a channel as a reply, because its work may never run. An error in
// the place of the reply counts as that error.
func checkDone(reply any) error {
	value := reflect.ValueOf(reply)
	if err, ok := reply.(error); ok && !(value.Kind() == reflect.Pointer && value.IsNil()) {
		return err
	}
	if kind := value.Kind(); kind == reflect.Func || kind == reflect.Chan {
		return fmt.Errorf("the reply is a %T: return its values", reply)
	}
	return nil
}

func failedWith(ctx context.Context, message Envelope, err error, line string) outcome {
	if requested := requestedFailure(err); requested != nil {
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
func unreadable(ctx context.Context, message Envelope, part, reason string) outcome {
	slog.WarnContext(ctx, "cannot read the message", "message_id", message.ID, "type", message.Type, "reason", reason)

	kind := kindRejected
	if message.Saga != nil {
		// A rejection would make the saga compensate, although another instance may have done the step.
		kind = kindRetry
	}
	return outcome{failure: &failure{kind: kind, reason: reason, unreadable: part}}
}

// describeMismatch leaves out the text of the error, which can quote the content.
func describeMismatch(err error) string {
	detail := fmt.Sprintf("%T", err)
	if mismatch := new(json.UnmarshalTypeError); errors.As(err, &mismatch) {
		detail = strings.TrimSpace(fmt.Sprintf("%s (expected %s)", mismatch.Field, mismatch.Type))
	}
	return "the content is invalid: " + detail
}
