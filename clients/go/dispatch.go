package messagehub

import (
	"context"
	"log/slog"
)

// A Middleware runs around the handling of a message, such as to trace or count it. It calls next once, and
// usually returns its error, because the error that it returns decides what becomes of the message.
//
// It also sees a message without a handler or with an invalid content, as an [*UnreadableError]. Around
// [HandleOnce], next includes the commit.
type Middleware func(ctx context.Context, message Envelope, next func(context.Context) error) error

// dispatch passes a message through the middleware to its handler. A pushed message has no lease.
func (r *Receiver) dispatch(ctx context.Context, message rawMessage, held *lease) outcome {
	handler := r.find(message.Type)

	var reply any
	next := func(ctx context.Context) (err error) {
		reply, err = r.call(ctx, handler, message, held)
		return err
	}

	var err error
	if r.middleware == nil {
		err = next(ctx)
	} else {
		err = r.middleware(ctx, message.Envelope, next)
	}

	if err != nil {
		return failedWith(ctx, message.Envelope, err, handler.line)
	}
	return succeeded(ctx, message.Envelope, reply)
}

func (r *Receiver) call(ctx context.Context, handler handler, message rawMessage, held *lease) (any, error) {
	step := message.Saga

	switch {
	case step == nil || handler.isBuiltIn:
		// There is no step to record.
	case handler.isOnce && held != nil:
		return callUntilCompensating(ctx, handler, message, held)
	case !handler.isOnce && step.Waits:
		var err error
		if message.Saga, err = r.prepareWaitingStep(ctx, step); err != nil {
			return nil, err
		}
	}

	// Only now, and not for HandleOnce, because an action that is compensated since must be refused.
	if message.IdempotencyKey != "" && !handler.isOnce {
		if reply, isHandled := r.inbox.recall(message.IdempotencyKey); isHandled {
			return reply, nil
		}
	}
	return handler.call(ctx, message)
}

// callUntilCompensating stops an action that only holds up its saga. This is for HandleOnce alone: it rolls
// the work back, and knows that the compensation has nothing to undo.
func callUntilCompensating(ctx context.Context, handler handler, message rawMessage, held *lease) (any, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	go func() {
		select {
		case <-held.sagaWaits:
			cancel(ErrSagaCompensating)
		case <-ctx.Done():
		}
	}()

	reply, err := handler.call(ctx, message)
	if err != nil && context.Cause(ctx) == ErrSagaCompensating {
		return nil, Retry(ErrSagaCompensating.Error())
	}
	return reply, err
}

// prepareWaitingStep does for a plain handler what HandleOnce does in its own transaction. It returns the
// step for the handler.
func (r *Receiver) prepareWaitingStep(ctx context.Context, step *SagaStep) (*SagaStep, error) {
	switch {
	case r.database != nil && step.Phase == phaseCompensation:
		return r.database.recordCompensation(ctx, step)
	case r.database != nil:
		return step, r.database.refuseIfCompensated(ctx, step)
	case step.Phase == phaseCompensation && !r.hasWarned.Swap(true):
		slog.WarnContext(ctx, "this receiver compensates a step that waits, but has no database to record that in, "+
			"so Outbox.SignalSaga cannot tell that a signal is too late: set ReceiverConfig.Database")
	}
	return step, nil
}
