package messagehub

import (
	"context"
	"time"
)

// sleep reports whether ctx is still alive afterwards.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// timeLeft needs a context with a deadline.
func timeLeft(ctx context.Context) time.Duration {
	deadline, _ := ctx.Deadline()
	return time.Until(deadline)
}

// outlive returns a context that has the values of parent, and ends with cause a grace period after it.
func outlive(parent context.Context, grace time.Duration, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		sleep(ctx, grace)
		cancel(cause)
	})

	return ctx, func() {
		stop()
		cancel(nil)
	}
}
