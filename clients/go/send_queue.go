package messagehub

import (
	"container/list"
	"errors"
)

const (
	maxSendRequests = 4 // in flight to one endpoint

	maxMergedMessages = 500
	maxMergedBytes    = 512 << 10 // proxies often refuse 1 MB
	maxMergeableBytes = 128 << 10 // a larger message goes alone

	maxQueuedSends = 100_000
	maxQueuedBytes = 512 << 20
)

var errSendQueueFull = errors.New("100,000 sends or 512 MiB already wait for the hub: send fewer messages at a time")

// A sendQueue decides when the sends of a client go out, and which of them share a request. It does no I/O, and is
// not safe for concurrent use.
type sendQueue struct {
	endpoints    map[endpoint]*endpointQueue // those with a request in flight
	sends, bytes int                         // that wait, for all endpoints together
}

type endpointQueue struct {
	requests int       // in flight
	waiting  list.List // of *pendingSend, oldest first
}

// add reports whether the send has begun a request, and otherwise queues it. Each request must end with next.
func (q *sendQueue) add(send *pendingSend) (hasBegun bool, err error) {
	queue := q.endpoints[send.to]
	if queue == nil {
		queue = &endpointQueue{}
		q.endpoints[send.to] = queue
	}

	if queue.requests < maxSendRequests {
		queue.requests++
		return true, nil
	}
	if q.sends >= maxQueuedSends || q.bytes+send.message.size() > maxQueuedBytes {
		return false, errSendQueueFull
	}

	send.place = queue.waiting.PushBack(send)
	q.sends++
	q.bytes += send.message.size()
	return false, nil
}

// remove reports whether the send was still queued.
func (q *sendQueue) remove(send *pendingSend) bool {
	if send.place == nil {
		return false
	}

	q.endpoints[send.to].waiting.Remove(send.place)
	send.place = nil
	q.sends--
	q.bytes -= send.message.size()
	return true
}

// next ends a request, and returns the sends of the one that begins in its place, if any are queued.
func (q *sendQueue) next(to endpoint) []*pendingSend {
	queue := q.endpoints[to]

	var sends []*pendingSend
	for bytes := 0; queue.waiting.Len() > 0 && len(sends) < maxMergedMessages; {
		send := queue.waiting.Front().Value.(*pendingSend)
		if bytes += send.message.size(); bytes > maxMergedBytes && len(sends) > 0 {
			break
		}
		q.remove(send)
		sends = append(sends, send)
	}

	if len(sends) == 0 {
		queue.requests--
	}
	if queue.requests == 0 {
		delete(q.endpoints, to)
	}
	return sends
}
