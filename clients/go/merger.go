package messagehub

import (
	"container/list"
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"
)

// A merger lets concurrent sends share requests. It merges single attempts, so each call keeps its own key,
// deadline and retries.
type merger struct {
	roundTrip roundTripFunc

	mu    sync.Mutex
	queue sendQueue
}

type roundTripFunc func(context.Context, endpoint, call) (*success, *callFailure)

// A pendingSend is an attempt that waits in the queue, or for the response to its request.
type pendingSend struct {
	ctx     context.Context
	to      endpoint
	call    call
	message mergedMessage
	place   *list.Element // nil unless it is queued
	done    chan sendResult
}

type sendResult struct {
	response    *success
	failed      *callFailure
	repeatAlone bool
}

func newMerger(roundTrip roundTripFunc) *merger {
	return &merger{roundTrip: roundTrip, queue: sendQueue{endpoints: map[endpoint]*endpointQueue{}}}
}

// attempt sends at once if few requests are in flight, and otherwise with the next one.
func (m *merger) attempt(ctx context.Context, to endpoint, call call) (*success, *callFailure) {
	message, err := newMergedMessage(call, inheritedFrom(ctx))
	if err != nil {
		return nil, &callFailure{cause: err, final: true}
	}
	send := &pendingSend{ctx: ctx, to: to, call: call, message: message, done: make(chan sendResult, 1)}

	m.mu.Lock()
	hasBegun, err := m.queue.add(send)
	m.mu.Unlock()

	switch {
	case err != nil:
		return nil, &callFailure{cause: err, final: true}
	case hasBegun:
		defer m.endRequest(to)
		return m.roundTrip(ctx, to, call)
	}
	return m.await(send)
}

func (m *merger) await(send *pendingSend) (*success, *callFailure) {
	select {
	case result := <-send.done:
		if result.repeatAlone {
			return m.roundTrip(send.ctx, send.to, send.call)
		}
		return result.response, result.failed

	case <-send.ctx.Done():
		m.mu.Lock()
		defer m.mu.Unlock()
		wasQueued := m.queue.remove(send)
		return nil, &callFailure{cause: noResponse(send.to.node, send.ctx.Err()), unknown: !wasQueued}
	}
}

// endRequest begins the next request if sends are queued.
func (m *merger) endRequest(to endpoint) {
	m.mu.Lock()
	sends := m.queue.next(to)
	m.mu.Unlock()

	if len(sends) > 0 {
		go func() {
			defer m.endRequest(to)
			m.request(to, sends)
		}()
	}
}

func (m *merger) request(to endpoint, sends []*pendingSend) {
	if len(sends) == 1 {
		response, failed := m.roundTrip(sends[0].ctx, to, sends[0].call)
		sends[0].done <- sendResult{response: response, failed: failed}
		return
	}

	results, failed := m.requestMerged(to, sends)
	for i, send := range sends {
		var result sendResult
		switch {
		case failed == nil:
			result.response, result.failed = readResult(to.node, results[i])
		case failed.final:
			// A proxy may refuse the size, or only one of the messages.
			result.repeatAlone = true
		default:
			result.failed = failed
		}
		send.done <- result
	}
}

func (m *merger) requestMerged(to endpoint, sends []*pendingSend) ([]json.RawMessage, *callFailure) {
	// The request has the values of no caller, and goes on until the last has stopped waiting.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var gone atomic.Int64
	leave := func() {
		if gone.Add(1) == int64(len(sends)) {
			cancel()
		}
	}

	messages := make([]mergedMessage, len(sends))
	for i, send := range sends {
		messages[i] = send.message
		stop := context.AfterFunc(send.ctx, leave)
		defer stop()
	}

	response, failed := m.roundTrip(ctx, to, newMergedCall(messages))
	if failed != nil {
		return nil, failed
	}
	return splitResults(to.node, response.body, len(sends))
}
