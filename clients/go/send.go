package messagehub

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
)

// Send returns the id of a message to a service, once the hub has stored it. The content is encoded as JSON.
//
// Concurrent sends share requests to the hub, but each has its own result.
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

	call.isSend = true
	ids, err := c.submit(ctx, call, 1)
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

func (c *Client) newSend(message fields) (call, error) {
	if err := message.check(); err != nil {
		return call{}, err
	}

	key, isOwn := message.takeKey()
	message["sender_service"] = c.service

	body, err := encodeJSON(message)
	return call{method: http.MethodPost, path: "/messages", body: body, key: key, hasOwnKey: isOwn}, err
}

// storedMessage is the response to a request.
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
	if _, err := c.write(ctx, send, &stored, func() bool { return stored.ID != "" }); err != nil {
		return storedMessage{}, err
	}
	return stored, nil
}

// write takes a success for an unknown outcome unless it is the hub's, as hasID tells from the decoded
// result.
func (c *Client) write(ctx context.Context, call call, result any, hasID func() bool) (isRepeat bool, err error) {
	response, err := c.exchange(ctx, call)
	if err != nil {
		return false, err
	}

	if json.Unmarshal(response.body, result) != nil || !hasID() {
		cause := errors.New("the response has no id: check that MESSAGE_HUB_URL names the hub")
		return false, &UnknownOutcomeError{IdempotencyKey: call.key, Err: cause}
	}
	return response.isRepeat, nil
}
