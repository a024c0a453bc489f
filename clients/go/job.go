package messagehub

import (
	"context"
	"errors"
	"log/slog"
	"time"
)

const slowHandlerAfter = 5 * time.Minute

// A job is a message that a consumer holds.
type job struct {
	message    rawMessage
	lease      *lease
	receivedAt time.Time
}

// A jobEvent has a result, frees a slot, or both. A handler that outlasts its context has its result first.
type jobEvent struct {
	result      *report
	hasReturned bool
	startedAt   time.Time
}

// work runs the handler of a job, and tells the consumer's loop how it has ended.
func (c *consumer) work(job job, startedAt time.Time) {
	held := job.lease
	ctx, cancel := context.WithCancelCause(c.handlerCtx)
	held.loss.cancel = cancel

	// A handler that ignores its timeout keeps its slot, so the warnings outlast its context.
	finished := make(chan struct{})
	defer close(finished)

	// Most handlers end before the first extension, and need neither of these goroutines.
	watch := time.AfterFunc(time.Until(job.receivedAt.Add(extendInterval(c.config.Lease))), func() {
		go warnWhileRunning(ctx, held.messageID, startedAt, finished)
		held.keep(ctx, c.client, c.config.Lease)
	})
	defer watch.Stop()

	ended, returned := c.receiver.run(ctx, job.message, held)
	cancel(nil)
	c.leases.forget(held)

	// After another consumer's late ack, the nack lets the ordering key go on, so the work must have stopped.
	if errors.Is(context.Cause(ctx), ErrLeaseLost) {
		c.awaitHandler(returned)
	}

	result := reportOutcome(held, ended)
	select {
	case <-returned:
		c.jobEvents <- jobEvent{result: &result, hasReturned: true, startedAt: startedAt}
	default:
		c.jobEvents <- jobEvent{result: &result}
		c.awaitHandler(returned)
		c.jobEvents <- jobEvent{hasReturned: true, startedAt: startedAt}
	}
}

// awaitHandler gives up at the end of a shutdown.
func (c *consumer) awaitHandler(returned <-chan struct{}) {
	select {
	case <-returned:
	case <-c.reportCtx.Done():
	}
}

func warnWhileRunning(ctx context.Context, messageID string, startedAt time.Time, finished <-chan struct{}) {
	for after := slowHandlerAfter; ; after *= 2 {
		select {
		case <-time.After(after - time.Since(startedAt)):
			slog.WarnContext(ctx, "the handler still runs", "message_id", messageID, "after", after)
		case <-finished:
			return
		}
	}
}
