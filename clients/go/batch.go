package messagehub

import (
	"context"
	"errors"
	"fmt"
)

// A BatchMessage goes to either a service or a topic.
type BatchMessage struct {
	Target  string
	Topic   string
	Type    string
	Content any
	Options []Option
}

// SendBatch sends up to 1,000 messages, all or none. It returns their ids in the same order, once the hub has
// stored them, and fails like [Client.Send].
//
// The only option of the batch itself is [WithIdempotencyKey].
func (c *Client) SendBatch(ctx context.Context, messages []BatchMessage, options ...Option) ([]string, error) {
	if len(messages) == 0 {
		return nil, nil
	}

	bodies := make([]fields, len(messages))
	for i, message := range messages {
		body, err := message.body(ctx)
		if err != nil {
			return nil, notAccepted(fmt.Errorf("message %d: %w", i, err))
		}
		body["sender_service"] = c.service
		bodies[i] = body
	}

	call, err := newPost("/messages/batch?atomic=true", fields{"messages": bodies}, options)
	if err != nil {
		return nil, notAccepted(err)
	}
	return c.submit(ctx, call, len(messages))
}

func (m BatchMessage) body(ctx context.Context) (fields, error) {
	if (m.Target == "") == (m.Topic == "") {
		return nil, errors.New("it needs either a Target or a Topic")
	}

	kind, recipient := "target_service", m.Target
	if m.Topic != "" {
		kind, recipient = "topic", m.Topic
	}
	body := newMessage(ctx, kind, recipient, m.Type, m.Content, m.Options)
	return body, body.check()
}
