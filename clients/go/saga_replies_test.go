package messagehub

import (
	"context"
	"encoding/json"
	"testing"
)

const someReplies = `"replies": {"pay": null, "pack": 7}, "dropped_replies": ["pay"]`

func checkReplies(t *testing.T, read func(string, any) error, replies map[string]json.RawMessage) error {
	var number int
	wantError(t, read("pack", &number), nil)
	wantEqual(t, "the reply", number, 7)
	wantError(t, read("pay", &number), ErrReplyDropped)
	wantText(t, read("ship", &number), "is not done")
	wantEqual(t, "the entry can be decoded", json.Unmarshal(replies["pay"], &number) == nil, false)
	return nil
}

func TestAReplyThatWasNotKeptCannotBeRead(t *testing.T) {
	receiver := newReceiver(t, func(_ context.Context, message Message[any]) error {
		return checkReplies(t, message.Saga.Reply, message.Saga.Replies)
	})
	Handle(receiver, "end", func(_ context.Context, message Message[SagaEnd[any]]) error {
		return checkReplies(t, message.Content.Reply, message.Content.Replies)
	})
	Handle(receiver, "pointer", func(_ context.Context, message Message[*SagaEnd[any]]) error {
		return checkReplies(t, message.Content.Reply, message.Content.Replies)
	})

	for _, message := range []string{
		`"message_type": "t", "content": null, "saga": {` + someReplies + `}`,
		`"message_type": "end", "content": {` + someReplies + `}`,
		`"message_type": "pointer", "content": {` + someReplies + `}`,
	} {
		wantEqual(t, message, push(t.Context(), receiver, message).Code, 204)
	}
}
