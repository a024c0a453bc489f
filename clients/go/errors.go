package messagehub

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

const (
	codeMessageConflict = "HUB-1203"
	codeKeyInProgress   = "HUB-1205"
	codeBatchRefused    = "HUB-1209"
	codeBatchIncomplete = "HUB-1215"
	codeRolledBack      = "HUB-1612"
	codeNoSaga          = "HUB-1701"
)

// ErrNotAccepted matches the error of a call that certainly had no effect.
var ErrNotAccepted = errors.New("the call was not accepted")

func notAccepted(cause error) error {
	return fmt.Errorf("%w: %w", ErrNotAccepted, cause)
}

// An UnknownOutcomeError means that a call may have taken effect. Repeat it unchanged with
// [WithIdempotencyKey], and it takes effect once.
type UnknownOutcomeError struct {
	IdempotencyKey string
	Err            error
}

func (e *UnknownOutcomeError) Error() string { return "the outcome is unknown: " + e.Err.Error() }
func (e *UnknownOutcomeError) Unwrap() error { return e.Err }

// A Problem is an error response of the hub. The error of a call wraps the last one.
type Problem struct {
	Status int            `json:"status"`
	Code   string         `json:"code"`
	Detail string         `json:"detail"`
	Cure   string         `json:"cure"`
	Errors []FieldProblem `json:"errors"`

	// MessageStatus is the status of a message that did not allow the change.
	MessageStatus string `json:"message_status"`

	// Results has the problem of each message of a refused batch. A message without a fault has HUB-1209.
	// After HUB-1215, one without a code was accepted, and the error does not match [ErrNotAccepted].
	Results []Problem `json:"results"`

	// Body is the whole response, with fields such as the votes of a transaction.
	Body json.RawMessage `json:"-"`
}

// A FieldProblem says what is wrong at a JSON pointer into the request's body.
type FieldProblem struct {
	Pointer string `json:"pointer"`
	Detail  string `json:"detail"`
}

func (p *Problem) Error() string {
	text := p.Code + ": " + p.Detail
	for _, field := range p.Errors {
		if !strings.Contains(p.Detail, field.Detail) {
			text += "; " + field.Pointer + ": " + field.Detail
		}
	}

	for i, result := range p.Results {
		if result.Code != "" && result.Code != codeBatchRefused {
			text += fmt.Sprintf("; message %d: %s", i, result.Error())
		}
	}

	if p.Cure != "" {
		text += " (" + p.Cure + ")"
	}
	return text
}

// isPartlyAccepted reports whether the hub has refused some messages of a batch, and stored the others.
func (p Problem) isPartlyAccepted() bool {
	return p.Code == codeBatchIncomplete && slices.ContainsFunc(p.Results, func(one Problem) bool { return one.Code == "" })
}

// problemIn returns the zero value unless the hub itself, and not a proxy, has responded.
func problemIn(err error) Problem {
	var problem *Problem
	if errors.As(err, &problem) {
		return *problem
	}
	return Problem{}
}

// isRefusal reports whether the hub says that the call is wrong.
func isRefusal(err error) bool {
	problem := problemIn(err)
	return problem.Code != "" && problem.Code != codeKeyInProgress && !isTransient(problem.Status)
}

func isTransient(status int) bool {
	return status >= 500 || status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
}
