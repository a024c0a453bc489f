package messagehub

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

var epoch time.Time

// busyPlanner has ten slots, as many running handlers as given, and a round trip of 5 ms.
func busyPlanner(running int, handlerTime time.Duration) *planner {
	p := newPlanner(ConsumerConfig{Concurrency: 10, Lease: 30 * time.Second})
	p.running, p.handlerTime = running, movingAverage(handlerTime)
	p.addRoundTrip(5 * time.Millisecond)
	return p
}

func addWaiting(p *planner, count int, receivedAt time.Time) {
	for range count {
		p.admit(job{receivedAt: receivedAt}, true)
	}
}

func wantCall(t *testing.T, p *planner, want string) *receiveCall {
	t.Helper()
	call, got := p.beginCall(), "none"
	if call != nil {
		got = fmt.Sprintf("%d results, max %d, ahead %d", len(call.results), call.max, call.ahead)
	}
	wantEqual(t, "call", got, want)
	return call
}

func TestOnePollAsksForAllFreeSlots(t *testing.T) {
	p := busyPlanner(3, 0)
	poll := wantCall(t, p, "0 results, max 7, ahead 0")

	p.freeSlot(time.Second)
	wantCall(t, p, "none")

	p.endCall(poll)
	wantCall(t, p, "0 results, max 8, ahead 0")
}

func TestNoPollIsMadeWithoutAFreeSlot(t *testing.T) {
	wantCall(t, busyPlanner(10, time.Millisecond), "none")
}

func TestResultsGoInTwoCallsBesideThePollAndThenGather(t *testing.T) {
	p := busyPlanner(4, time.Second)
	endHandler := func() {
		p.freeSlot(time.Second)
		p.addResults(report{})
	}
	poll := wantCall(t, p, "0 results, max 6, ahead 0")

	endHandler()
	first := wantCall(t, p, "1 results, max 1, ahead 0")
	endHandler()
	wantCall(t, p, "1 results, max 1, ahead 0")
	endHandler()
	endHandler()
	p.endCall(poll)
	wantCall(t, p, "none")

	p.endCall(first)
	wantCall(t, p, "2 results, max 9, ahead 0")
}

func TestAConsumerFetchesAheadWhatItStartsWithinARoundTrip(t *testing.T) {
	for name, test := range map[string]struct {
		roundTrip, handlerTime time.Duration
		waiting, want          int
	}{
		"quick handlers":       {5 * time.Millisecond, time.Millisecond, 0, 50},
		"some wait":            {5 * time.Millisecond, time.Millisecond, 20, 30},
		"enough wait":          {5 * time.Millisecond, time.Millisecond, 60, 0},
		"empty handlers":       {5 * time.Millisecond, time.Microsecond, 0, 1000},
		"slow hub":             {time.Minute, 10 * time.Millisecond, 0, 100},
		"slow handlers":        {time.Minute, 101 * time.Millisecond, 0, 0},
		"no handler has ended": {5 * time.Millisecond, 0, 0, 0},
	} {
		p := &planner{concurrency: 10, handlerTime: movingAverage(test.handlerTime)}
		wantEqual(t, "without a round trip", p.wantedAhead(), 0)
		p.addRoundTrip(test.roundTrip)
		addWaiting(p, test.waiting, epoch)

		wantEqual(t, name, p.wantedAhead(), test.want)
	}
}

func TestOneSlowHandlerEndsFetchingAhead(t *testing.T) {
	p := busyPlanner(10, time.Millisecond)

	p.freeSlot(2 * time.Second)

	wantEqual(t, "ahead", p.wantedAhead(), 0)
}

func TestMessagesAheadThatAreOnTheirWayCountAndKeepASlot(t *testing.T) {
	p := busyPlanner(10, time.Millisecond)
	p.addResults(report{})
	call := wantCall(t, p, "1 results, max 0, ahead 50")

	p.running = 0
	wantCall(t, p, "0 results, max 9, ahead 0")

	p.endCall(call)
	addWaiting(p, 50, epoch)
	wantEqual(t, "started", len(p.takeStartable()), 1)
}

func TestWaitingMessagesStartInOrderBeforeMoreAreAskedFor(t *testing.T) {
	p := busyPlanner(9, time.Second)
	addWaiting(p, 1, epoch)
	addWaiting(p, 1, epoch.Add(1))

	started := p.takeStartable()

	wantEqual(t, "started", len(started), 1)
	wantEqual(t, "the oldest", started[0].receivedAt, epoch)
	wantCall(t, p, "none")
}

func TestACallThatLeavesResultsBehindAsksForNothing(t *testing.T) {
	for _, test := range []struct{ count, replyBytes, first int }{{1001, 0, 1000}, {8, 64 << 10, 7}} {
		p := busyPlanner(0, time.Millisecond)
		p.addResults(slices.Repeat([]report{{Reply: make([]byte, test.replyBytes)}}, test.count)...)

		wantCall(t, p, fmt.Sprint(test.first, " results, max 0, ahead 0"))
		wantCall(t, p, "1 results, max 10, ahead 50")
	}
}

func TestAMessageThatHasWaitedTooLongGoesBackAndEndsFetchingAhead(t *testing.T) {
	for lease, wait := range map[time.Duration]time.Duration{time.Minute: 500 * time.Millisecond, time.Second: time.Second / 3} {
		p := newPlanner(ConsumerConfig{Concurrency: 10, Lease: lease})
		p.handlerTime, p.roundTrip = 1, 1
		addWaiting(p, 2, epoch)
		addWaiting(p, 1, epoch.Add(1))

		at, _ := p.nextOverdue()
		wantEqual(t, "wait", at.Sub(epoch), wait)
		wantEqual(t, "released early", len(p.takeOverdue(at.Add(-1))), 0)
		wantEqual(t, "ahead before", p.wantedAhead(), 7)
		wantEqual(t, "released", len(p.takeOverdue(at)), 2)
		wantEqual(t, "ahead after", p.wantedAhead(), 0)
	}
}

func TestAfterAStopAllMessagesGoBackAndOnlyResultsAreSent(t *testing.T) {
	p := busyPlanner(0, time.Millisecond)
	addWaiting(p, 1, epoch)

	p.stop()

	wantEqual(t, "a new message starts", p.admit(job{}, false), false)
	wantEqual(t, "released", len(p.takeOverdue(epoch)), 2)
	wantCall(t, p, "none")

	p.addResults(report{}, report{})
	call := wantCall(t, p, "2 results, max 0, ahead 0")
	wantEqual(t, "done before the response", p.isDone(), false)
	p.endCall(call)
	wantEqual(t, "done", p.isDone(), true)
}
