package messagehub

import (
	"slices"
	"time"
)

const (
	maxResultCalls  = 2 // in flight
	maxResults      = 1000
	maxResultsBytes = 512 << 10 // proxies often refuse 1 MB

	maxAhead = 1000
	// A consumer fetches ahead for at most this much work, and only if its handlers are quicker.
	maxAheadTime = 100 * time.Millisecond
	// A message that has waited for a slot this long goes back to the hub, for another consumer.
	maxSlotWait = 500 * time.Millisecond
)

// A planner makes the decisions of a consumer: which messages start or go back, and which calls to make. It does
// no I/O, reads no clock, and is not safe for concurrent use.
type planner struct {
	concurrency int
	slotWait    time.Duration
	isStopping  bool

	running int            // handlers that have not returned
	waiting []job          // fetched ahead, oldest first
	results []report       // not yet in a call
	calls   []*receiveCall // in flight

	roundTrip   movingAverage // of calls that do not wait
	handlerTime movingAverage
}

// A receiveCall reports results, and asks for messages. Without results, it is a long poll.
type receiveCall struct {
	max     int // the slots that are reserved for its messages
	ahead   int
	results []report
}

func (c *receiveCall) isPoll() bool {
	return len(c.results) == 0
}

func newPlanner(config ConsumerConfig) *planner {
	return &planner{concurrency: config.Concurrency, slotWait: min(maxSlotWait, extendInterval(config.Lease))}
}

// stop lets no more messages start.
func (p *planner) stop() {
	p.isStopping = true
}

func (p *planner) isDone() bool {
	return p.isStopping && p.running+len(p.waiting)+len(p.results)+len(p.calls) == 0
}

// admit takes a message of a call that has ended, and reports whether it starts now, in a reserved slot.
func (p *planner) admit(job job, isAhead bool) bool {
	if isAhead || p.isStopping {
		p.waiting = append(p.waiting, job)
		return false
	}
	p.running++
	return true
}

// takeOverdue returns the messages to release. It must come before takeStartable.
func (p *planner) takeOverdue(now time.Time) []job {
	count := 0
	for count < len(p.waiting) && (p.isStopping || now.Sub(p.waiting[count].receivedAt) >= p.slotWait) {
		count++
	}

	if count > 0 {
		// The handlers are slower than the average says.
		p.handlerTime = 0
	}
	return takeFirst(&p.waiting, count)
}

// nextOverdue is when takeOverdue has a message next.
func (p *planner) nextOverdue() (at time.Time, ok bool) {
	if len(p.waiting) == 0 {
		return time.Time{}, false
	}
	return p.waiting[0].receivedAt.Add(p.slotWait), true
}

// takeStartable gives the free slots to messages that wait.
func (p *planner) takeStartable() []job {
	count := min(p.freeSlots(), len(p.waiting))
	p.running += count
	return takeFirst(&p.waiting, count)
}

func (p *planner) freeSlots() int {
	free := p.concurrency - p.running
	for _, call := range p.calls {
		free -= call.max
	}
	return free
}

func (p *planner) freeSlot(handlerTime time.Duration) {
	p.running--
	p.handlerTime.add(handlerTime)
}

func (p *planner) addResults(results ...report) {
	p.results = append(p.results, results...)
}

// beginCall returns nil if no call is due.
func (p *planner) beginCall() *receiveCall {
	polls := 0
	if slices.ContainsFunc(p.calls, (*receiveCall).isPoll) {
		polls = 1
	}

	var call receiveCall
	if len(p.calls)-polls < maxResultCalls {
		call.results = p.takeResults()
	}
	// Results that stay behind would pile up if each call brought more messages than it reports.
	if !p.isStopping && len(p.results) == 0 {
		call.max, call.ahead = p.slotsToReserve(), p.wantedAhead()
	}
	if call.isPoll() && (call.max == 0 || polls > 0) {
		return nil
	}

	p.calls = append(p.calls, &call)
	return &call
}

func (p *planner) endCall(call *receiveCall) {
	p.calls = slices.DeleteFunc(p.calls, func(other *receiveCall) bool { return other == call })
}

func (p *planner) addRoundTrip(roundTrip time.Duration) {
	p.roundTrip.add(min(roundTrip, maxAheadTime))
}

func (p *planner) takeResults() []report {
	count, bytes := 0, 0
	for _, result := range p.results[:min(len(p.results), maxResults)] {
		if bytes += result.maxSize(); bytes > maxResultsBytes {
			break
		}
		count++
	}
	return takeFirst(&p.results, count)
}

// slotsToReserve leaves one for a call that has asked only for messages ahead. A long poll could otherwise hold
// all slots while those messages wait.
func (p *planner) slotsToReserve() int {
	needsSlot := func(call *receiveCall) bool { return call.max == 0 && call.ahead > 0 }
	if slices.ContainsFunc(p.calls, needsSlot) {
		return max(p.freeSlots()-1, 0)
	}
	return p.freeSlots()
}

// wantedAhead is how many more messages the handlers will start within a round trip.
func (p *planner) wantedAhead() int {
	roundTrip, handlerTime := time.Duration(p.roundTrip), time.Duration(p.handlerTime)
	if handlerTime == 0 || handlerTime > maxAheadTime {
		return 0
	}

	wanted := int64(time.Duration(p.concurrency)*roundTrip/handlerTime) - int64(len(p.waiting))
	for _, call := range p.calls {
		wanted -= int64(call.ahead)
	}
	return int(min(max(wanted, 0), maxAhead))
}

// takeFirst leaves no reference in the queue's array, so a message is freed when its handler ends.
func takeFirst[T any](queue *[]T, count int) []T {
	taken := slices.Clone((*queue)[:count])
	clear((*queue)[:count])
	*queue = (*queue)[count:]
	return taken
}

// A movingAverage is 0 until it has a sample.
type movingAverage time.Duration

func (a *movingAverage) add(sample time.Duration) {
	const weight = 8

	// A coarse clock, like that of Windows, can measure 0.
	next := movingAverage(max(sample, 1))
	if *a == 0 {
		*a = next
	} else {
		*a += (next - *a) / weight
	}
}
