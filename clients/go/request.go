package messagehub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// Proxies cut a silent connection, often after 30 or 60 seconds.
const maxWait = 25 * time.Second

// ErrReplyTimeout matches the [*ReplyError] of a request that is still open.
var ErrReplyTimeout = errors.New("no reply in time; the hub keeps trying")

// A ReplyError means that the hub has accepted a request, but has no successful reply.
type ReplyError struct {
	MessageID string
	Status    string          // of the message, such as "dead_letter"
	Reply     json.RawMessage // the body of a rejection, or a reply that did not fit
	Err       error
}

func (e *ReplyError) Error() string { return fmt.Sprintf("request %s: %v", e.MessageID, e.Err) }
func (e *ReplyError) Unwrap() error { return e.Err }

// Request sends a message, and decodes what its handler returns into reply, unless that is nil. It waits until
// the deadline of ctx, or without one for the client's timeout.
//
// It fails like [Client.Send] until the hub has responded, and from then on with a [*ReplyError].
func (c *Client) Request(ctx context.Context, target, messageType string, content, reply any, options ...Option) error {
	call, err := c.newSend(newMessage(ctx, "target_service", target, messageType, content, options))
	if err != nil {
		return notAccepted(err)
	}

	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	}

	// Short waits leave time to fail over if a node hangs. Each repeat waits for the same message.
	call.timeout = timeLeft(ctx)
	call.wait = max(min(call.timeout/3, maxWait), time.Second).Truncate(time.Second)
	call.path += fmt.Sprintf("?wait=%d", seconds(call.wait))

	stored, err := c.store(ctx, call)
	if err != nil {
		return err
	}

	for stored.isOpen() {
		next, err := c.store(ctx, call)
		if err != nil {
			// The hub has the message, so this must match neither ErrNotAccepted nor an unknown outcome.
			cause := cmp.Or(ctx.Err(), fmt.Errorf("while waiting: %v", err))
			if why := stored.cause(); why != "" {
				cause = fmt.Errorf("%w (%s)", cause, why)
			}
			return stored.replyError(fmt.Errorf("%w: %w", ErrReplyTimeout, cause))
		}
		stored = next
	}
	return stored.decodeReply(reply)
}

func (m storedMessage) isOpen() bool {
	return m.Status == "pending" || m.Status == "delivering" || m.Status == "retrying"
}

// cause says why the last attempt failed, or else what the message waits for.
func (m storedMessage) cause() string {
	if m.TargetReason != "" {
		return m.ErrorMessage + ": " + m.TargetReason
	}
	return cmp.Or(m.ErrorMessage, m.WaitingFor.Explanation)
}

func (m storedMessage) decodeReply(reply any) error {
	body := string(m.Reply.Body)
	switch {
	case m.Status != "delivered":
		cause := cmp.Or(body, m.cause(), "no attempt succeeded")
		return m.replyError(fmt.Errorf("it ended as %s: %s", m.Status, cause))
	case body == "":
		return m.replyError(errors.New("it was delivered, but its reply was cut off, not JSON, or over 64 KiB"))
	case reply == nil || body == `""`: // The hub shows a response without a body as an empty string.
		return nil
	}

	if err := decodeJSON(m.Reply.Body, reply); err != nil {
		return m.replyError(fmt.Errorf("it was delivered, but its reply is invalid: %w", err))
	}
	return nil
}

func (m storedMessage) replyError(cause error) error {
	return &ReplyError{MessageID: m.ID, Status: m.Status, Reply: m.Reply.Body, Err: cause}
}
