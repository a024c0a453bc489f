// Makes the calls that its messages describe, like caller.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"messagehub"
)

type call struct {
	URL            string
	Timeout        int
	Target, Topic  string
	Content        any
	IdempotencyKey string `json:"idempotency_key"`
	OrderingKey    string `json:"ordering_key"`
	Cancellable    bool
}

type outcome struct {
	ID    string `json:"id,omitempty"`
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`
}

var (
	service = os.Getenv("SERVICE")
	clients sync.Map // by URL
	cancels = make(chan context.CancelFunc, 1)
)

func main() {
	receiver := must(messagehub.NewReceiver(messagehub.ReceiverConfig{}))
	messagehub.HandleRequest(receiver, "call", func(ctx context.Context, message messagehub.Message[call]) (outcome, error) {
		return outcomeOf(message.Content.run(ctx))
	})
	messagehub.Handle(receiver, "cancel", func(context.Context, messagehub.Message[any]) error {
		(<-cancels)()
		return nil
	})

	hub := must(messagehub.NewClient(messagehub.Config{Service: service}))
	fmt.Println("ready")
	log.Fatal(hub.Consume(context.Background(), receiver, messagehub.ConsumerConfig{Concurrency: 50}))
}

func (c call) run(ctx context.Context) (string, error) {
	var options []messagehub.Option
	if c.IdempotencyKey != "" {
		options = append(options, messagehub.WithIdempotencyKey(c.IdempotencyKey))
	}
	if c.OrderingKey != "" {
		options = append(options, messagehub.WithOrderingKey(c.OrderingKey))
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.Cancellable {
		cancels <- cancel
	}

	if c.Topic != "" {
		return c.client().Publish(ctx, c.Topic, "t", c.Content, options...)
	}
	return c.client().Send(ctx, c.Target, "t", c.Content, options...)
}

func (c call) client() *messagehub.Client {
	config := messagehub.Config{Service: service, URL: c.URL, Token: token, Timeout: time.Duration(c.Timeout) * time.Second}
	client, _ := clients.LoadOrStore(c.URL, must(messagehub.NewClient(config)))
	return client.(*messagehub.Client)
}

func token(context.Context) (string, error) {
	fmt.Println("attempt")
	return os.Getenv("MESSAGE_HUB_TOKEN"), nil
}

func outcomeOf(id string, err error) (outcome, error) {
	var unknown *messagehub.UnknownOutcomeError
	var problem *messagehub.Problem
	switch {
	case errors.As(err, &unknown):
		return outcome{Error: "unknown outcome"}, nil
	case !errors.Is(err, messagehub.ErrNotAccepted):
		return outcome{ID: id}, err
	case errors.As(err, &problem):
		return outcome{Error: "not accepted", Code: problem.Code}, nil
	}
	return outcome{Error: "not accepted"}, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
