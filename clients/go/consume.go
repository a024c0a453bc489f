package messagehub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

const (
	maxConcurrency   = 1000 // as many ids as one batch of acks takes
	maxLease         = 5 * time.Minute
	slowHandlerAfter = 5 * time.Minute
	// The time for the last acks and nacks, and for cancelled handlers to clean up.
	reportTime = 5 * time.Second
)

// ConsumerConfig has the settings of [Client.Consume]. All have defaults.
type ConsumerConfig struct {
	// Concurrency is the most handlers that run at a time: up to 1,000, and 10 by default.
	Concurrency int

	// Lease is how long the messages of a killed consumer wait: from a second to five minutes, and 30 seconds by
	// default. It does not limit a handler.
	Lease time.Duration

	// ShutdownTimeout is how long running handlers may go on after the context has ended. The default is 20 seconds.
	// Then their contexts end, and Consume waits up to five seconds more for them and for the last reports.
	ShutdownTimeout time.Duration
}

func (c ConsumerConfig) withDefaults() (ConsumerConfig, error) {
	c.Concurrency = cmp.Or(c.Concurrency, 10)
	c.Lease = cmp.Or(c.Lease, 30*time.Second)
	c.ShutdownTimeout = cmp.Or(c.ShutdownTimeout, 20*time.Second)

	switch {
	case c.Concurrency < 1 || c.Concurrency > maxConcurrency:
		return c, fmt.Errorf("ConsumerConfig.Concurrency must be from 1 to %d", maxConcurrency)
	case c.Lease < time.Second || c.Lease > maxLease:
		return c, fmt.Errorf("ConsumerConfig.Lease must be from 1s to %s", maxLease)
	case c.ShutdownTimeout < 0:
		return c, errors.New("ConsumerConfig.ShutdownTimeout must not be negative")
	}
	return c, nil
}

// Consume pulls the messages of the client's service, and runs their handlers. It outlasts outages, and fails only
// for a wrong setting, or if the hub itself refuses it.
//
// When ctx ends, it begins no new work, lets running handlers finish, reports their results, and returns nil.
func (c *Client) Consume(ctx context.Context, receiver *Receiver, config ConsumerConfig) error {
	config, err := config.withDefaults()
	if err != nil {
		return err
	}
	if !receiver.hasHandlers() {
		return errors.New("the receiver has no handler, so every message would become a dead letter")
	}
	if file, ok := c.tokens.(*tokenFile); ok {
		if _, err := file.token(ctx, ""); err != nil {
			return notAccepted(err)
		}
	}

	consumer := consumer{
		client:   c,
		receiver: receiver,
		config:   config,
		reporter: newReporter(c),
		slots:    make(chan struct{}, config.Concurrency),
		running:  map[string]*lease{},
	}
	return consumer.run(ctx)
}

type consumer struct {
	client   *Client
	receiver *Receiver
	config   ConsumerConfig
	reporter reporter

	// A job fills a slot until its handler has returned and the hub has its result.
	slots chan struct{}
	jobs  sync.WaitGroup

	mu      sync.Mutex
	running map[string]*lease // by message id, while the result is open
}

func (c *consumer) run(ctx context.Context) error {
	ctx, shutDown := context.WithCancel(ctx)
	handlerCtx, cancelHandlers := outlive(ctx, c.config.ShutdownTimeout, ErrShutdown)
	defer cancelHandlers()
	reportCtx, cancelReports := outlive(handlerCtx, reportTime, ErrShutdown)
	defer cancelReports()

	go c.reporter.sendBatches(reportCtx)

	poller := poller{client: c.client, lease: c.config.Lease}
	var refusal error
	for refusal == nil && c.awaitSlot(ctx) {
		var messages []rawMessage
		messages, refusal = poller.poll(ctx, cap(c.slots)-len(c.slots))

		for _, message := range messages {
			switch lease, isNew := c.track(message); {
			case isNew && ctx.Err() != nil:
				c.start(func() { c.reporter.release(reportCtx, lease) })
			case isNew:
				c.start(func() { c.work(handlerCtx, reportCtx, lease, message) })
			}
		}
	}

	shutDown()
	c.jobs.Wait()
	return refusal
}

// awaitSlot reports whether to poll again. The slot stays free, because only its caller starts jobs.
func (c *consumer) awaitSlot(ctx context.Context) bool {
	select {
	case c.slots <- struct{}{}:
		<-c.slots
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (c *consumer) start(job func()) {
	c.slots <- struct{}{}
	c.jobs.Add(1)

	go func() {
		defer c.jobs.Done()
		job()
		<-c.slots
	}()
}

// track returns the lease of a message. If its handler still runs under an expired lease, that gets the new one.
func (c *consumer) track(message rawMessage) (held *lease, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	held, isRunning := c.running[message.ID]
	if !isRunning {
		held = &lease{messageID: message.ID, sagaWaits: make(chan struct{})}
		c.running[message.ID] = held
	}

	held.attempt.Store(int64(message.Attempt))
	held.loss.set(false)
	return held, !isRunning
}

func (c *consumer) work(ctx, reportCtx context.Context, lease *lease, message rawMessage) {
	// A handler that ignores its timeout keeps its slot, so the warnings outlast its context.
	warnCtx, stopWarning := context.WithCancel(reportCtx)
	go warnWhileRunning(warnCtx, message.ID)

	ctx, cancel := context.WithCancelCause(ctx)
	lease.loss.cancel = cancel
	go lease.keep(ctx, c.client, c.config.Lease)
	result, returned := c.receiver.run(ctx, message, lease)
	cancel(nil)
	go func() {
		<-returned
		stopWarning()
	}()

	c.mu.Lock()
	delete(c.running, message.ID)
	c.mu.Unlock()

	awaitHandler := func() {
		select {
		case <-returned:
		case <-reportCtx.Done():
		}
	}

	// After another consumer's late ack, the nack lets the ordering key go on, so the work must have stopped.
	if errors.Is(context.Cause(ctx), ErrLeaseLost) {
		awaitHandler()
	}
	c.reporter.report(reportCtx, lease, result)
	awaitHandler()
}

func warnWhileRunning(ctx context.Context, messageID string) {
	started := time.Now()
	for after := slowHandlerAfter; sleep(ctx, after-time.Since(started)); after *= 2 {
		slog.WarnContext(ctx, "the handler still runs", "message_id", messageID, "after", after)
	}
}
