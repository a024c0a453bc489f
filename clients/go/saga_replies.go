package messagehub

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// ErrReplyDropped matches the error for reading a reply that its saga has not kept, because it was too long
// or not JSON. The step's action has succeeded.
var ErrReplyDropped = errors.New("the saga has not kept the reply")

// notKept stands in a map of replies. It is not JSON, so decoding it fails, where null would be a guess.
const notKept = "<the saga has not kept this reply>"

// Reply decodes the reply of a step's action into value. It fails if the action is not done, and with
// [ErrReplyDropped].
func (s *SagaStep) Reply(step string, value any) error {
	return decodeStepReply(s.Replies, s.DroppedReplies, step, value)
}

// Reply is like [SagaStep.Reply].
func (e SagaEnd[Context]) Reply(step string, value any) error {
	return decodeStepReply(e.Replies, e.DroppedReplies, step, value)
}

func decodeStepReply(replies map[string]json.RawMessage, dropped []string, step string, value any) error {
	reply, isDone := replies[step]
	switch {
	case slices.Contains(dropped, step):
		return fmt.Errorf("%w of the step %s", ErrReplyDropped, step)
	case !isDone:
		return fmt.Errorf("the action of the step %s is not done", step)
	}
	return decodeJSON(reply, value)
}

// markDropped leaves replies as they are, because a middleware may hold them.
func markDropped(replies map[string]json.RawMessage, dropped []string) map[string]json.RawMessage {
	for _, step := range dropped {
		replies = withEntry(replies, step, notKept)
	}
	return replies
}

// markDroppedReplies prepares a message for its handler.
func (m *Message[Content]) markDroppedReplies() {
	if m.Saga != nil {
		step := *m.Saga
		step.Replies = markDropped(step.Replies, step.DroppedReplies)
		m.Saga = &step
	}

	// The content is a SagaEnd or a pointer to one, which is nil if the content is null.
	for _, content := range []any{&m.Content, m.Content} {
		if end, ok := content.(interface{ markDroppedReplies() }); ok && !isNilPointer(end) {
			end.markDroppedReplies()
		}
	}
}

func (e *SagaEnd[Context]) markDroppedReplies() {
	e.Replies = markDropped(e.Replies, e.DroppedReplies)
}

// setOwnReply is for a compensation. The hub lacks this reply if the action's response was lost, or too long.
func (s *SagaStep) setOwnReply(reply string) {
	s.Replies = withEntry(s.Replies, s.Step, reply)
	s.DroppedReplies = slices.DeleteFunc(slices.Clone(s.DroppedReplies), func(step string) bool { return step == s.Step })
	if reply == droppedReply {
		s.DroppedReplies = append(s.DroppedReplies, s.Step)
	}
}
