package messagehub

import (
	"context"
	"errors"
	"testing"
)

func keysAt(node *fakeNode) (keys []string) {
	for _, request := range node.requests() {
		keys = append(keys, request.header.Get("Idempotency-Key"))
	}
	return keys
}

func TestACallThatTheHandlerTriesAgainKeepsItsKey(t *testing.T) {
	for _, passesKey := range []bool{false, true} {
		node := newNode(t, unauthorized, accept)
		client := newClient(t, Config{}, node)
		ctx, _ := withSendKeys(t.Context(), Envelope{ID: "m0"})

		_, err := client.Send(ctx, "mail", "t", 1)
		wantError(t, err, ErrNotAccepted)

		var again Option
		if passesKey {
			again = WithIdempotencyKey(keysAt(node)[0])
		}
		for _, option := range []Option{again, {}} {
			_, err = client.Send(ctx, "mail", "t", 1, option)
			wantError(t, err, nil)
		}

		keys := keysAt(node)
		wantEqual(t, "the key of the second try", keys[1], keys[0])
		wantEqual(t, "the next send is a repeat", keys[2] == keys[0], false)
	}
}

func TestASendAfterItsHandlerHasReturnedIsARepeatOnlyIfTheHandlerHasFailed(t *testing.T) {
	for result, isRepeat := range map[error]bool{nil: false, Retry("not yet"): true} {
		node := newNode(t, accept)
		client := newClient(t, Config{}, node)

		for range 2 {
			var left context.Context
			receiver := newReceiver(t, func(ctx context.Context, _ Message[any]) error {
				left = context.WithoutCancel(ctx)
				return result
			})
			push(t.Context(), receiver, `"message_type": "t", "content": 1, "idempotency_key": "k"`)
			_, err := client.Send(left, "mail", "t", 1)
			wantError(t, err, nil)
		}

		keys := keysAt(node)
		wantEqual(t, "the second send is a repeat", keys[1] == keys[0], isRepeat)
	}
}

func TestABatchOfWhichSomeMessagesAreAcceptedDoesNotCountAsNotAccepted(t *testing.T) {
	refused := `{"status": 422, "code": "HUB-1003", "detail": "no such priority"}`
	for first, isNotAccepted := range map[string]bool{`{"id": "m1", "status": "pending"}`: false, refused: true} {
		node := newNode(t, respond(422, `{"code": "HUB-1215", "results": [`+first+`, `+refused+`]}`))
		err := newClient(t, Config{}, node).Call(t.Context(), "POST", "/messages/batch", fields{}, nil)

		wantEqual(t, "not accepted", errors.Is(err, ErrNotAccepted), isNotAccepted)
		wantEqual(t, "status", problemIn(err).Results[1].Status, 422)
		wantText(t, err, "message 1: HUB-1003: no such priority")
	}
}
