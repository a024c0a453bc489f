package messagehub

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
)

// Send returns the id of a message to a service, once the hub has stored it. The content is encoded as JSON.
//
// An error matches [ErrNotAccepted], or is an [*UnknownOutcomeError].
func (c *Client) Send(ctx context.Context, target, messageType string, content any, options ...Option) (string, error) {
	return c.send(ctx, newMessage(ctx, "target_service", target, messageType, content, options))
}

// Publish is like [Client.Send], for all subscribers of a topic.
func (c *Client) Publish(ctx context.Context, topic, messageType string, content any, options ...Option) (string, error) {
	return c.send(ctx, newMessage(ctx, "topic", topic, messageType, content, options))
}

func (c *Client) send(ctx context.Context, message fields) (string, error) {
	call, err := c.newSend(message)
	if err != nil {
		return "", notAccepted(err)
	}

	stored, err := c.store(ctx, call)
	return stored.ID, err
}

func (c *Client) newSend(message fields) (call, error) {
	if err := message.check(); err != nil {
		return call{}, err
	}

	key := message.takeKey()
	message["sender_service"] = c.service

	body, err := encodeJSON(message)
	return call{method: http.MethodPost, path: "/messages", body: body, key: key}, err
}

// storedMessage is the response to a send.
type storedMessage struct {
	ID           string `json:"id"`
	Status       string `json:"status"`
	ErrorMessage string `json:"error_message"`
	TargetReason string `json:"target_reason"`
	WaitingFor   struct {
		Explanation string `json:"explanation"`
	} `json:"waiting_for"`
	Reply struct {
		Body json.RawMessage `json:"body"`
	} `json:"reply"`
}

func (c *Client) store(ctx context.Context, send call) (storedMessage, error) {
	var stored storedMessage
	if err := c.write(ctx, send, &stored, func() bool { return stored.ID != "" }); err != nil {
		return storedMessage{}, err
	}
	return stored, nil
}

// write takes a success for an unknown outcome unless it is the hub's, as hasID tells from the decoded
// result.
func (c *Client) write(ctx context.Context, call call, result any, hasID func() bool) error {
	var response json.RawMessage
	if err := c.do(ctx, call, &response); err != nil {
		return err
	}

	if json.Unmarshal(response, result) != nil || !hasID() {
		cause := errors.New("the response has no id: check that MESSAGE_HUB_URL names the hub")
		return &UnknownOutcomeError{IdempotencyKey: call.key, Err: cause}
	}
	return nil
}
