package messagehub

import (
	"cmp"
	"context"
	"encoding/json"
	"time"
)

// A Message is what a handler gets. Its content is decoded by the rules of [encoding/json], except that a number
// in an interface value is a [json.Number].
type Message[Content any] struct {
	Envelope
	Content Content `json:"content"`
}

type rawMessage = Message[json.RawMessage]

// An Envelope has all fields of a message but its content.
type Envelope struct {
	ID        string         `json:"id"` // the same in each attempt
	Type      string         `json:"message_type"`
	Sender    string         `json:"sender_service"`
	Target    string         `json:"target_service"`
	Metadata  map[string]any `json:"metadata"`
	CreatedAt time.Time      `json:"created_at"`
	Attempt   int            `json:"attempt"` // from 1
	Snoozes   int            `json:"snoozes"`

	// IdempotencyKey is set for a saga's steps and its end message. It stays the same even if a restored hub
	// sends them under another ID.
	IdempotencyKey string `json:"idempotency_key"`

	// These are empty unless they apply.
	OrderingKey   string       `json:"ordering_key"`
	Tenant        string       `json:"tenant"`
	Topic         string       `json:"topic"`
	PublicationID string       `json:"publication_id"`
	Traceparent   string       `json:"traceparent"`
	Tracestate    string       `json:"tracestate"`
	Saga          *SagaStep    `json:"saga"`
	Schedule      *ScheduleRun `json:"schedule"`
}

// A SagaStep is the step that a message does or undoes.
//
// Signals has those that reached the hub in time. With [ReceiverConfig.Database], a compensation also has the
// one that [Outbox.SignalSaga] has accepted for its own step, by the saga's ID and in that database.
type SagaStep struct {
	ID      string                     `json:"id"` // of the saga
	Step    string                     `json:"step"`
	Phase   string                     `json:"phase"`             // "action" or "compensation"
	Replies map[string]json.RawMessage `json:"replies"`           // of the actions, by step
	Signals map[string]json.RawMessage `json:"signals,omitempty"` // their values, by step
	Waits   bool                       `json:"waits,omitempty"`   // whether this step waits for a signal

	// DroppedReplies names the steps whose reply the saga has not kept. Their entry in Replies is not JSON.
	DroppedReplies []string `json:"dropped_replies,omitempty"`
}

const (
	phaseAction       = "action"
	phaseCompensation = "compensation"
)

// isActionDone reports whether the hub has seen the step's action succeed.
func (s *SagaStep) isActionDone() bool {
	_, isDone := s.Replies[s.Step]
	return isDone
}

// A ScheduleRun is the run that has sent a message.
type ScheduleRun struct {
	Name        string    `json:"name"`
	ScheduledAt time.Time `json:"scheduled_at"`
}

// deliveredKey is the same for all repeats of the message.
func (e Envelope) deliveredKey() string {
	return cmp.Or(e.IdempotencyKey, e.ID)
}

// passOn returns a context whose sends inherit from the message.
func (e Envelope) passOn(ctx context.Context) context.Context {
	correlationID, _ := e.Metadata["correlation_id"].(string)
	return context.WithValue(ctx, inheritedKey{}, inherited{e.Traceparent, e.Tracestate, correlationID, e.Tenant})
}
