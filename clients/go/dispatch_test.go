package messagehub

import (
	"context"
	"database/sql"
	"encoding/base64"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func withMiddleware(t *testing.T, middleware Middleware) *Receiver {
	secrets := []string{base64.StdEncoding.EncodeToString(testKey)}
	receiver, err := NewReceiver(ReceiverConfig{Secrets: secrets, Middleware: middleware})
	wantError(t, err, nil)
	return receiver
}

func describeError(err error) string {
	var rejection *RejectError
	var retry *RetryError
	var unreadable *UnreadableError

	switch {
	case errors.As(err, &rejection):
		return "reject " + rejection.Reason
	case errors.As(err, &retry):
		return fmt.Sprint("retry ", retry.Delay, " ", retry.OnlyThis, " ", retry.Snooze)
	case errors.As(err, &unreadable):
		return "unreadable " + unreadable.Reason
	}
	return fmt.Sprint(err)
}

func TestAMiddlewareTellsTheErrorsOfHandlersApart(t *testing.T) {
	var seen string
	receiver := withMiddleware(t, func(ctx context.Context, _ Envelope, next func(context.Context) error) error {
		err := next(ctx)
		seen = describeError(err)
		return err
	})

	for want, err := range map[string]error{
		"<nil>":                  nil,
		"reject no":              fmt.Errorf("wrapped: %w", Reject("no")),
		"retry 0s false false":   Retry("later"),
		"retry 1m0s false false": RetryAfter(time.Minute, "later"),
		"retry 1m0s true false":  RetryOnlyThisAfter(time.Minute, "later"),
		"retry 1m0s true true":   Snooze(time.Minute, "later"),
	} {
		Handle(receiver, want, func(context.Context, Message[any]) error { return err })
		push(t.Context(), receiver, fmt.Sprintf(`"message_type": %q, "content": null`, want))
		wantEqual(t, "error", seen, want)
	}

	push(t.Context(), receiver, plainMessage)
	wantEqual(t, "error", seen, "unreadable no handler for the type t")
}

func TestAHandlerGetsTheContextOfTheMiddlewareAndKeepsItsReply(t *testing.T) {
	type key struct{}
	receiver := withMiddleware(t, func(ctx context.Context, message Envelope, next func(context.Context) error) error {
		return next(context.WithValue(ctx, key{}, message.Type))
	})
	HandleRequest(receiver, "t", func(ctx context.Context, _ Message[any]) (any, error) { return ctx.Value(key{}), nil })

	wantEqual(t, "reply", push(t.Context(), receiver, plainMessage).Body.String(), `"t"`)
}

func TestTheErrorOrPanicOfAMiddlewareDecidesTheResponse(t *testing.T) {
	for status, end := range map[int]func() error{
		422: func() error { return Reject("no") },
		500: func() error { panic("broken") },
	} {
		receiver := withMiddleware(t, func(ctx context.Context, _ Envelope, next func(context.Context) error) error {
			return errors.Join(next(ctx), end())
		})
		Handle(receiver, "t", succeed)

		wantEqual(t, "status", push(t.Context(), receiver, plainMessage).Code, status)
	}
}

func TestASnoozeLastsAtLeastASecond(t *testing.T) {
	receiver := newReceiver(t, func(context.Context, Message[any]) error { return Snooze(0, "later") })

	response := push(t.Context(), receiver, plainMessage)

	wantEqual(t, "status", response.Code, 423)
	wantEqual(t, "Hub-Snooze", response.Header().Get("Hub-Snooze"), "1")
}

func TestAReceiverWithoutADatabaseWarnsOnceThatItCannotRecordACompensation(t *testing.T) {
	// Unlike a buffer, a file can be read while goroutines of earlier tests still log.
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	wantError(t, err, nil)
	defer file.Close()
	log.SetOutput(file)
	defer log.SetOutput(os.Stderr)
	receiver := newReceiver(t, succeed)

	for range 2 {
		response := push(t.Context(), receiver, plainMessage+`, "saga": {"phase": "compensation", "waits": true}`)
		wantEqual(t, "status", response.Code, 204)
	}

	logged, err := os.ReadFile(file.Name())
	wantError(t, err, nil)
	wantEqual(t, "warnings", strings.Count(string(logged), "set ReceiverConfig.Database"), 1)
}

func TestHandleOnceWithoutADatabasePanics(t *testing.T) {
	defer func() { wantText(t, recover(), "need ReceiverConfig.Database") }()
	HandleOnce(newReceiver(t, succeed), "once", func(context.Context, Message[any], *sql.Tx) error { return nil })
}
