package messagehub

import (
	"cmp"
	"log/slog"
	"net/http"
	"strings"
	"time"
)

const (
	maxReasonChars = 1024
	maxRetryDelay  = 12 * time.Hour
)

// A RejectError makes a handler's message a dead letter, or says no in a saga.
type RejectError struct {
	Reason string
}

func (e *RejectError) Error() string { return e.Reason }

// Reject returns a [*RejectError]. The sender can read the reason.
func Reject(reason string) error {
	return &RejectError{Reason: reason}
}

// A RetryError asks for a handler's message again. Unlike other errors, it is not logged, and does not count
// against the circuit breaker.
type RetryError struct {
	Reason   string
	Delay    time.Duration // rounded up to seconds, and cut to twelve hours
	OnlyThis bool          // other messages go on during the delay
	Snooze   bool          // the delay uses no retry, and other messages go on

	hasDelay bool // tells RetryAfter(0) from the service's backoff
}

func (e *RetryError) Error() string { return e.Reason }

// Retry returns a [*RetryError] that waits for the service's backoff. The sender can read the reason.
func Retry(reason string) error {
	return &RetryError{Reason: reason}
}

// RetryAfter is like [Retry], with a delay of up to twelve hours. With push, the whole instance pauses.
func RetryAfter(delay time.Duration, reason string) error {
	return &RetryError{Reason: reason, Delay: delay, hasDelay: true}
}

// RetryOnlyThisAfter is like [RetryAfter], but other messages go on, as they always do with pull.
func RetryOnlyThisAfter(delay time.Duration, reason string) error {
	return &RetryError{Reason: reason, Delay: delay, OnlyThis: true, hasDelay: true}
}

// Snooze is like [RetryOnlyThisAfter], but uses no retry. The delay is at least a second.
func Snooze(delay time.Duration, reason string) error {
	// A computed delay can be this short, and an error would use a retry, so it is not refused.
	if delay > 0 && delay < time.Millisecond {
		slog.Warn("the delay of Snooze becomes a second: "+missingUnit, "delay", delay)
	}
	return &RetryError{Reason: reason, Delay: delay, OnlyThis: true, Snooze: true, hasDelay: true}
}

// An UnreadableError says that this release has no handler for a message, or cannot read its content. The hub
// keeps the message for another release, and a saga does not take it for a rejection. A handler can return
// one, such as for a missing field.
type UnreadableError struct {
	Reason string

	part string // "type", or by default "content"
}

func (e *UnreadableError) Error() string { return e.Reason }

type failureKind int

const (
	kindError failureKind = iota
	kindRetry
	kindRejected
)

// A failure is what the hub is told about a message that is not done.
type failure struct {
	kind         failureKind
	reason       string
	delaySeconds *int   // nil leaves the delay to the service's backoff
	onlyThis     bool   // the instance takes other messages during the delay
	snooze       bool   // the delay uses no retry
	unreadable   string // "type" or "content", if this release cannot read that
}

// storableReason is what the hub takes in a nack, and PostgreSQL in a text.
func (f *failure) storableReason() string {
	chars := []rune(strings.ReplaceAll(f.reason, "\x00", ""))
	return string(chars[:min(len(chars), maxReasonChars)])
}

func (f *failure) header() http.Header {
	if f.unreadable == "" {
		return nil
	}
	return http.Header{"Hub-Unreadable": {f.unreadable}}
}

// requestedFailure finds what a handler has asked for, or returns nil. It differs from errors.As for joined
// errors: a rejection is final, so any other error goes first.
func requestedFailure(err error) *failure {
	switch err := err.(type) {
	case *RejectError:
		return &failure{kind: kindRejected, reason: err.Reason}

	case *RetryError:
		return err.failure()

	case *UnreadableError:
		return &failure{kind: kindRetry, reason: err.Reason, unreadable: cmp.Or(err.part, "content")}

	case interface{ Unwrap() error }:
		return requestedFailure(err.Unwrap())

	case interface{ Unwrap() []error }:
		var chosen *failure
		for _, part := range err.Unwrap() {
			found := requestedFailure(part)
			if found == nil {
				return nil
			}
			if chosen == nil || chosen.kind == kindRejected {
				chosen = found
			}
		}
		return chosen
	}
	return nil
}

func (e *RetryError) failure() *failure {
	failed := &failure{kind: kindRetry, reason: e.Reason, onlyThis: e.OnlyThis, snooze: e.Snooze}

	delay := seconds(min(max(e.Delay, 0), maxRetryDelay))
	if e.Snooze {
		delay = max(delay, 1)
	}
	if e.hasDelay || delay > 0 {
		failed.delaySeconds = &delay
	}
	return failed
}
