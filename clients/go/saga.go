package messagehub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	maxSteps       = 20
	maxSagaBytes   = 64 << 10
	maxStepWait    = 90 * 24 * time.Hour
	maxSignalBytes = 4096
	maxSignalDepth = 128
)

// A Saga runs steps at several services, one after the other. If one fails, the earlier ones are compensated.
type Saga struct {
	// Key names the saga among those of its sender. It starts another saga only after this one is
	// compensated.
	Key string

	Steps []Step

	// Timeout limits the actions before the pivot, without waits: from a second to seven days, and five
	// minutes by default.
	Timeout time.Duration

	// OnEnd is the type of a message that the sender gets when the saga has ended. Its content is a
	// [SagaEnd].
	OnEnd string

	// EndContext comes back as [SagaEnd.Context].
	EndContext any
}

// A Step needs an action, a wait, or both.
type Step struct {
	Name   string
	Target string // the service that gets the action and the compensation

	Action       *StepMessage
	Compensation *StepMessage

	// Wait is for how long the step waits for a signal after its action: from a second to 90 days.
	Wait time.Duration

	// Pivot marks the first step that cannot be undone. It and later steps have no compensation and no wait.
	// By default, it is the one action after the last compensation or wait. If there are several, mark one,
	// or set NotPivot for all of them.
	Pivot bool

	// NotPivot says that the earlier steps may be compensated although this action may have happened.
	NotPivot bool
}

// A StepMessage is an action or a compensation.
type StepMessage struct {
	Type    string
	Content any
	Options []Option // only WithMetadata, WithPriority and WithMaxRetries
}

// A SagaEnd is the content of the message that [Saga.OnEnd] asks for.
type SagaEnd[Context any] struct {
	SagaID  string                     `json:"saga_id"`
	Status  string                     `json:"status"` // "completed" or "compensated"
	Context Context                    `json:"context"`
	Replies map[string]json.RawMessage `json:"replies"` // of the actions that succeeded, by step
	Signals map[string]json.RawMessage `json:"signals"` // their values, by step

	// DroppedReplies names the steps whose reply the saga has not kept. Their entry in Replies is not JSON.
	DroppedReplies []string `json:"dropped_replies,omitempty"`

	// These say why a saga was compensated.
	Cause      string          `json:"cause"` // "rejected", "failed", "timeout" or "aborted"
	FailedStep string          `json:"failed_step"`
	Rejection  json.RawMessage `json:"rejection"` // a string, or with push {"reason": "…"}
}

// ErrInvalidSagaRef matches the error for a [SagaRef] that can name no saga, such as one whose ID is no UUID.
// A repeat would fail again.
var ErrInvalidSagaRef = errors.New("invalid SagaRef")

// A SagaRef names a saga by its id, or else as the newest one with a key.
type SagaRef struct {
	ID string

	// Key also keeps a row of the outbox behind the earlier rows with that key.
	Key string

	// Sender is the service whose key it is. The default is the caller.
	Sender string
}

// body returns the fields of a start, but for its key, and the caller's idempotency key or "". It refuses a
// saga that no hub accepts.
func (s Saga) body(ctx context.Context, options []Option) (body fields, idempotencyKey string, err error) {
	body = fieldsOf(options)
	if !body.hasOnly("idempotency_key", "tenant") {
		return nil, "", errors.New("the only options of a saga are WithIdempotencyKey, WithTenant and NoTenant")
	}

	body.inheritTenant(ctx)
	body.setUnlessEmpty("key", s.Key)
	if s.Timeout != 0 {
		if s.Timeout < time.Second {
			return nil, "", belowASecond("the Timeout of a saga", s.Timeout)
		}
		body["timeout_seconds"] = seconds(s.Timeout)
	}
	if err := body.check(); err != nil {
		return nil, "", err
	}

	if s.OnEnd != "" || s.EndContext != nil {
		end := fields{"message_type": s.OnEnd, "context": s.EndContext}
		if err := end.check(); err != nil {
			return nil, "", fmt.Errorf("OnEnd: %w", err)
		}
		body["on_end"] = end
	}
	if body["steps"], err = stepsBody(s.Steps); err != nil {
		return nil, "", err
	}

	idempotencyKey, _ = body["idempotency_key"].(string)
	delete(body, "idempotency_key")

	encoded, err := encodeJSON(body)
	if err == nil && len(encoded) > maxSagaBytes {
		err = errors.New("a saga must have at most 64 KiB")
	}
	delete(body, "key")
	return body, idempotencyKey, err
}

func stepsBody(steps []Step) ([]fields, error) {
	if len(steps) < 1 || len(steps) > maxSteps {
		return nil, fmt.Errorf("a saga must have 1 to %d steps", maxSteps)
	}

	bodies := make([]fields, len(steps))
	for i, step := range steps {
		body, err := step.body()
		if err := errors.Join(err, step.check(steps[:i])); err != nil {
			return nil, fmt.Errorf("step %q: %w", step.Name, err)
		}
		bodies[i] = body
	}
	return bodies, checkPivot(steps)
}

// checkPivot refuses a saga for which the hub would have to guess.
func checkPivot(steps []Step) error {
	var hasCompensation bool
	var last []Step // the actions after the last compensation or wait
	for _, step := range steps {
		switch {
		case step.Pivot:
			return nil
		case step.Compensation != nil || step.Wait != 0:
			hasCompensation = hasCompensation || step.Compensation != nil
			last = nil
		default:
			last = append(last, step)
		}
	}

	if hasCompensation && len(last) > 1 && slices.ContainsFunc(last, func(step Step) bool { return !step.NotPivot }) {
		return fmt.Errorf("the pivot is ambiguous among the steps from %q on: "+
			"set Pivot for the first that cannot be undone, or NotPivot for all of them", last[0].Name)
	}
	return nil
}

func (s Step) check(earlier []Step) error {
	isAfterPivot := slices.ContainsFunc(earlier, func(other Step) bool { return other.Pivot })

	switch {
	case slices.ContainsFunc(earlier, func(other Step) bool { return other.Name == s.Name }):
		return errors.New("an earlier step has the same name")
	case s.Action == nil && s.Wait == 0:
		return errors.New("it needs an Action or a Wait")
	case s.Action == nil && (s.Target != "" || s.Compensation != nil):
		return errors.New("a Target or a Compensation needs an Action")
	case s.Action != nil && s.Target == "":
		return errors.New("an Action needs a Target")
	case s.Wait != 0 && s.Wait < time.Second:
		return belowASecond("its Wait", s.Wait)
	case s.Wait > maxStepWait:
		return errors.New("its Wait must be from a second to 90 days")
	case s.Pivot && s.NotPivot:
		return errors.New("it has both Pivot and NotPivot")
	case isAfterPivot && s.Pivot:
		return errors.New("a saga has at most one pivot")
	case (isAfterPivot || s.Pivot) && (s.Compensation != nil || s.Wait != 0):
		return errors.New("the pivot and later steps have no Compensation and no Wait")
	}
	return checkName("its name", s.Name)
}

func belowASecond(name string, duration time.Duration) error {
	return fmt.Errorf("%s must be at least a second, but is %s: %s", name, duration, missingUnit)
}

func (s Step) body() (fields, error) {
	body := fields{"name": s.Name}
	body.setUnlessEmpty("target_service", s.Target)
	if s.Pivot || s.NotPivot {
		body["pivot"] = s.Pivot
	}
	if s.Wait != 0 {
		body["wait"] = fields{"timeout_seconds": seconds(s.Wait)}
	}

	return body, errors.Join(
		body.check(),
		s.Action.addTo(body, phaseAction),
		s.Compensation.addTo(body, phaseCompensation),
	)
}

func (m *StepMessage) addTo(step fields, phase string) error {
	if m == nil {
		return nil
	}

	message := fieldsOf(m.Options)
	if !message.hasOnly("metadata", "priority", "max_retries") {
		return fmt.Errorf("the only options of its %s are WithMetadata, WithPriority and WithMaxRetries", phase)
	}

	message["message_type"], message["content"] = m.Type, m.Content
	step[phase] = message
	return message.check()
}

// signalBody refuses a value that no hub accepts.
func signalBody(step string, value any) (fields, error) {
	// It would be encoded as an object, and let the saga go on.
	if _, isError := value.(error); isError {
		return nil, errors.New("the value of a signal must not be an error: use RejectSaga")
	}

	encoded, err := encodeJSON(value)
	switch {
	case err != nil:
		return nil, err
	case len(encoded) > maxSignalBytes:
		return nil, fmt.Errorf("the value of a signal must have at most %d bytes as JSON", maxSignalBytes)
	case nestingDepth(encoded) > maxSignalDepth:
		return nil, fmt.Errorf("the value of a signal must be nested at most %d levels deep", maxSignalDepth)
	}
	return fields{"step": step, "value": json.RawMessage(encoded)}, checkName("the step", step)
}

func rejectionBody(step, reason string) (fields, error) {
	body := fields{"step": step, "reject": reason}
	return body, errors.Join(checkName("the step", step), body.checkText("reject", maxReasonChars))
}

var uuidParts = regexp.MustCompile(`^([0-9a-f]{8})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{12})$`)

// normalized has the id as the hub writes it. The hub takes other spellings, but a step's record has only
// one.
func (r SagaRef) normalized() (SagaRef, error) {
	if r.ID == "" && r.Key == "" {
		return r, fmt.Errorf("%w: it needs an ID or a Key", ErrInvalidSagaRef)
	}

	if r.ID != "" {
		parts := uuidParts.FindStringSubmatch(strings.ToLower(r.ID))
		if parts == nil {
			return r, fmt.Errorf("%w: the id of a saga must be a UUID, but is %q", ErrInvalidSagaRef, r.ID)
		}
		r.ID = strings.Join(parts[1:], "-")
	}

	names := fields{}
	names.setUnlessEmpty("key", r.Key)
	names.setUnlessEmpty("sender_service", r.Sender)
	if err := names.check(); err != nil {
		return r, fmt.Errorf("%w: %w", ErrInvalidSagaRef, err)
	}
	return r, nil
}
