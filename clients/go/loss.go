package messagehub

import (
	"context"
	"sync"
)

// A leaseLoss cancels a handler only if that can notice. Any other does all its work, so its ack must count: the
// message would otherwise be done, and yet be retried or stay a dead letter.
type leaseLoss struct {
	mu      sync.Mutex
	lost    bool
	watched bool                    // the handler has the channel of Done
	cancel  context.CancelCauseFunc // set before the handler starts
}

func (l *leaseLoss) set(lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.lost = lost
	if lost && l.watched {
		l.cancel(ErrLeaseLost)
	}
}

func (l *leaseLoss) isLost() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}

// reveal cancels the handler if the lease is lost now.
func (l *leaseLoss) reveal() {
	if l.isLost() {
		l.cancel(ErrLeaseLost)
	}
}

// watch also cancels it if the lease is lost later.
func (l *leaseLoss) watch() {
	l.mu.Lock()
	l.watched = true
	l.mu.Unlock()
	l.reveal()
}

// A leasedContext has ended whenever a handler looks at it after the loss of its lease.
type leasedContext struct {
	context.Context
	loss *leaseLoss
}

func (c leasedContext) Done() <-chan struct{} {
	c.loss.watch()
	return c.Context.Done()
}

func (c leasedContext) Err() error {
	c.loss.reveal()
	return c.Context.Err()
}

func (c leasedContext) Value(key any) any {
	value := c.Context.Value(key)
	// This is how context.Cause finds the inner context, without a call of Err.
	if _, ok := value.(context.Context); ok {
		c.loss.reveal()
	}
	return value
}
