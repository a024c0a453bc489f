package messagehub

import (
	"context"
	"log/slog"
	"time"
)

// A consumer carries out what its planner decides. Handlers and calls have goroutines of their own, which send
// events to its loop.
type consumer struct {
	client   *Client
	receiver *Receiver
	config   ConsumerConfig
	leases   leaseTable

	// A shutdown ends these in turn.
	ctx, handlerCtx, reportCtx context.Context
	shutDown                   context.CancelFunc

	jobEvents  chan jobEvent
	callEvents chan callEvent
	pauseEnds  chan *receiveCall

	// Only the loop uses these.
	plan     *planner
	refusals refusals
	refusal  error // the one that ends the consumer
}

// A callEvent is the end of a call.
type callEvent struct {
	call      *receiveCall
	messages  []rawMessage
	err       error
	roundTrip time.Duration
}

func newConsumer(client *Client, receiver *Receiver, config ConsumerConfig) *consumer {
	return &consumer{
		client:     client,
		receiver:   receiver,
		config:     config,
		leases:     leaseTable{held: map[string]*lease{}},
		jobEvents:  make(chan jobEvent, config.Concurrency),
		callEvents: make(chan callEvent),
		pauseEnds:  make(chan *receiveCall),
		plan:       newPlanner(config),
		refusals:   refusals{client: client},
	}
}

func (c *consumer) run(ctx context.Context) error {
	c.ctx, c.shutDown = context.WithCancel(ctx)
	defer c.shutDown()
	handlerCtx, cancelHandlers := outlive(c.ctx, c.config.ShutdownTimeout, ErrShutdown)
	defer cancelHandlers()
	reportCtx, cancelReports := outlive(handlerCtx, reportTime, ErrShutdown)
	defer cancelReports()
	c.handlerCtx, c.reportCtx = handlerCtx, reportCtx

	overdue := time.NewTimer(0)
	defer overdue.Stop()

	for c.act(); !c.plan.isDone(); c.act() {
		if at, ok := c.plan.nextOverdue(); ok {
			overdue.Reset(time.Until(at))
		}
		c.awaitEvents(overdue.C)
	}
	return c.refusal
}

// act releases, starts and calls whatever is due.
func (c *consumer) act() {
	if c.ctx.Err() != nil {
		c.plan.stop()
	}

	now := time.Now()
	for _, job := range c.plan.takeOverdue(now) {
		c.leases.forget(job.lease)
		c.plan.addResults(newReport(job.lease, actionRelease))
	}
	for _, job := range c.plan.takeStartable() {
		go c.work(job, now)
	}
	for call := c.plan.beginCall(); call != nil; call = c.plan.beginCall() {
		go c.call(call, !c.refusals.hasReceived)
	}
}

// awaitEvents returns after one event, and those of all handlers that have ended meanwhile.
func (c *consumer) awaitEvents(overdue <-chan time.Time) {
	var shutdown <-chan struct{}
	if !c.plan.isStopping {
		shutdown = c.ctx.Done()
	}

	select {
	case event := <-c.jobEvents:
		c.noteJob(event)
	case event := <-c.callEvents:
		c.noteCall(event)
	case call := <-c.pauseEnds:
		c.plan.endCall(call)
		c.plan.addResults(call.results...)
	case <-overdue:
	case <-shutdown:
	}

	for range len(c.jobEvents) {
		c.noteJob(<-c.jobEvents)
	}
}

func (c *consumer) noteJob(event jobEvent) {
	if event.result != nil {
		c.plan.addResults(*event.result)
	}
	if event.hasReturned {
		c.plan.freeSlot(time.Since(event.startedAt))
	}
}

func (c *consumer) call(call *receiveCall, isFirst bool) {
	ctx := c.reportCtx
	if call.isPoll() {
		// A cancelled poll could drop messages that are leased already.
		var cancel context.CancelFunc
		ctx, cancel = outlive(c.ctx, pollWait+reportTime, ErrShutdown)
		defer cancel()
	}

	startedAt := time.Now()
	messages, err := c.client.receive(ctx, call, c.config.Lease, isFirst)
	c.callEvents <- callEvent{call, messages, err, time.Since(startedAt)}
}

func (c *consumer) noteCall(event callEvent) {
	call, err := event.call, event.err
	isFatal := c.refusals.isLasting(err)
	if isFatal && c.refusal == nil {
		c.refusal = err
		c.shutDown()
	}

	switch {
	case err == nil:
		c.takeMessages(event)

	case call.isPoll() && isFatal:
		c.plan.endCall(call)

	case call.isPoll():
		slog.WarnContext(c.ctx, "cannot receive messages", "error", err)
		go c.pause(c.ctx, call, pollWait)

	case c.reportCtx.Err() != nil || (isRefusal(err) && !c.client.awaitsRenewal(err)):
		c.plan.endCall(call)
		for _, result := range call.results {
			result.warnDropped(c.ctx, err)
		}

	default:
		// Results outlast an outage, because the work is done.
		slog.WarnContext(c.ctx, "cannot ack or nack; retrying", "error", err)
		go c.pause(c.reportCtx, call, leaseRetryPause)
	}
}

// pause keeps a failed call in flight, so that no other takes its place at once.
func (c *consumer) pause(ctx context.Context, call *receiveCall, duration time.Duration) {
	sleep(ctx, duration)
	c.pauseEnds <- call
}

func (c *consumer) takeMessages(event callEvent) {
	c.plan.endCall(event.call)
	if !event.call.isPoll() {
		c.plan.addRoundTrip(event.roundTrip)
	}
	if c.ctx.Err() != nil {
		c.plan.stop()
	}

	now := time.Now()
	for i, message := range event.messages {
		held, isNew := c.leases.track(message.Envelope)
		job := job{message, held, now}
		if isNew && c.plan.admit(job, i >= event.call.max) {
			go c.work(job, now)
		}
	}
}
