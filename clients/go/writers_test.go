package messagehub

import (
	"context"
	"testing"
)

func TestTheEndOfAContextEndsItsWaitOrItsTurn(t *testing.T) {
	queue := newWriterQueue()
	holder, cancelHolder := context.WithCancel(t.Context())
	endLate, err := queue.await(holder)
	wantError(t, err, nil)

	waiter, cancelWaiter := context.WithCancelCause(t.Context())
	cancelWaiter(ErrShutdown)
	_, err = queue.await(waiter)
	wantError(t, err, ErrShutdown)

	cancelHolder()
	end, err := queue.await(t.Context())
	wantError(t, err, nil)
	defer end()

	endLate()
	wantEqual(t, "turns", len(queue.turn), 1)
}
