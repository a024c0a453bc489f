package messagehub

import (
	"context"
	"sync"
	"time"
)

const (
	// How long the queue may keep SQLite's lock from other writers, such as the relay or a webhook.
	maxWriteStretch = 2 * time.Second
	// Those poll for the lock, up to 100 ms apart.
	writePause = 120 * time.Millisecond
)

// A writerQueue lets transactions take turns at SQLite's one writer. SQLite itself keeps no order among those
// that wait, so some would wait until they fail.
type writerQueue struct {
	turn      chan struct{}
	busySince time.Time // belongs to whoever has the turn
}

func newWriterQueue() *writerQueue {
	return &writerQueue{turn: make(chan struct{}, 1)}
}

// await returns the function that ends the turn. The end of ctx ends it, too, because that rolls the
// transaction back even if its handler goes on.
func (q *writerQueue) await(ctx context.Context) (end func(), err error) {
	select {
	case q.turn <- struct{}{}:
		q.busySince = time.Now()
	default:
		select {
		case q.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}

	if time.Since(q.busySince) > maxWriteStretch && sleep(ctx, writePause) {
		q.busySince = time.Now()
	}

	release := sync.OnceFunc(func() { <-q.turn })
	stop := context.AfterFunc(ctx, release)
	return func() {
		stop()
		release()
	}, nil
}
