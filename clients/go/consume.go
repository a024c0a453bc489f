package messagehub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	maxConcurrency = 1000 // as many messages as one call can ask for
	maxLease       = 5 * time.Minute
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
// While handlers are quick, it also fetches the messages that they will start within a round trip.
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

	return newConsumer(c, receiver, config).run(ctx)
}
