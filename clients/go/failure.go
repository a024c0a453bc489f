package messagehub

import (
	"net/http"
	"strings"
	"time"
)

const (
	maxReasonChars = 1024
	maxRetryDelay  = 12 * time.Hour
)

// Reject returns the error with which a handler makes its message a dead letter, or says no in a saga. The sender
// can read the reason.
func Reject(reason string) error {
	return &failure{kind: kindRejected, reason: reason}
}

// Retry returns the error with which a handler asks for its message again after the service's backoff. Unlike other
// errors, it is not logged, and does not count against the circuit breaker. The sender can read the reason.
func Retry(reason string) error {
	return &failure{kind: kindRetry, reason: reason}
}

// RetryAfter is like [Retry], with a delay of up to twelve hours. With push, the whole instance pauses.
func RetryAfter(delay time.Duration, reason string) error {
	return delayed(delay, reason)
}

// RetryOnlyThisAfter is like [RetryAfter], but other messages go on, as they always do with pull.
func RetryOnlyThisAfter(delay time.Duration, reason string) error {
	failed := delayed(delay, reason)
	failed.onlyThis = true
	return failed
}

func delayed(delay time.Duration, reason string) *failure {
	rounded := seconds(min(max(delay, 0), maxRetryDelay))
	return &failure{kind: kindRetry, reason: reason, delaySeconds: &rounded}
}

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
	unreadable   string // "type" or "content", if this release cannot read that
}

func (f *failure) Error() string { return f.reason }

// storableReason is what the hub takes in a nack.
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

// requestedFailure finds what a handler has asked for, or returns nil. It differs from errors.As for joined errors:
// a rejection is final, so any other error goes first.
func requestedFailure(err error) *failure {
	switch err := err.(type) {
	case *failure:
		return err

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
