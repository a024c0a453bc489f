package messagehub

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
)

// The reasons for which a handler's context ends, as [context.Cause] returns them.
var (
	ErrHandlerTimeout = errors.New("the handler timed out")
	ErrLeaseLost      = errors.New("the lease is lost")
	ErrShutdown       = errors.New("cut off by a shutdown")

	// ErrSagaCompensating stops an action of [HandleOnce] in a consumer, if its saga is aborted or times out.
	ErrSagaCompensating = errors.New("the saga is to compensate")
)

// run handles a message unless it is a repeat. It does not wait for a handler that outlasts its context: the
// channel is closed once that has returned. A pushed message has no lease.
func (r *Receiver) run(ctx context.Context, message rawMessage, held *lease) (outcome, <-chan struct{}) {
	returned := make(chan struct{})
	if earlier, isRepeat := r.inbox.begin(message.ID); isRepeat {
		close(returned)
		return earlier, returned
	}

	ctx, keys := withSendKeys(message.passOn(ctx), message.Envelope)
	ctx, cancel := r.handlerContext(ctx)
	defer cancel()

	handlerCtx := ctx
	if held != nil {
		handlerCtx = leasedContext{ctx, &held.loss}
	}

	var handled outcome
	go func() {
		defer close(returned)
		r.guard(handlerCtx, message, held, &handled)
	}()

	select {
	case <-returned:
	case <-ctx.Done():
	}

	// A handler that has seen its context end may have skipped its work, whatever it returns.
	var result outcome
	if ctx.Err() != nil {
		result = aborted(ctx, message.Envelope)
	} else {
		result = handled
	}

	keys.hasSucceeded.Store(result.failure == nil)
	r.inbox.end(message.ID, result)
	if message.IdempotencyKey != "" {
		r.inbox.remember(message.IdempotencyKey, result)
	}
	return result, returned
}

func (r *Receiver) handlerContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if r.timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, r.timeout, ErrHandlerTimeout)
}

// guard turns a panic into a failure. It writes through a pointer, because nothing returns after runtime.Goexit.
func (r *Receiver) guard(ctx context.Context, message rawMessage, held *lease, result *outcome) {
	finished := false
	defer func() {
		if finished {
			return
		}
		value := recover()
		slog.ErrorContext(ctx, "the handler panicked", "message_id", message.ID, "panic", value, "stack", string(debug.Stack()))
		*result = bug(fmt.Sprintf("the handler panicked with %T", value), panicLine())
	}()

	*result = r.dispatch(ctx, message, held)
	finished = true
}

func aborted(ctx context.Context, message Envelope) outcome {
	cause := context.Cause(ctx)
	slog.WarnContext(ctx, "the message is not done: "+cause.Error(), "message_id", message.ID)

	if errors.Is(cause, ErrShutdown) {
		// The message is not at fault, so it needs no backoff.
		return outcome{failure: &failure{kind: kindRetry, reason: cause.Error(), delaySeconds: new(int)}}
	}
	return outcome{failure: &failure{kind: kindError, reason: cause.Error()}}
}
