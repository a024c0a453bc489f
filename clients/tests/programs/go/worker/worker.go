// A consumer without a database, like worker.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"messagehub"
)

func main() {
	receiver := must(messagehub.NewReceiver(messagehub.ReceiverConfig{}))
	always := func(messageType string, err error) {
		messagehub.Handle(receiver, messageType, func(context.Context, messagehub.Message[any]) error { return err })
	}
	always("ignore", nil)
	always("reject", messagehub.Reject("no thanks"))
	always("postpone", messagehub.RetryOnlyThisAfter(4*time.Minute, "not yet"))
	always("snooze", messagehub.Snooze(4*time.Minute, "not yet"))
	messagehub.HandleRequest(receiver, "echo", echo)
	messagehub.Handle(receiver, "job", job)

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	hub := must(messagehub.NewClient(messagehub.Config{Service: os.Getenv("SERVICE")}))
	config := messagehub.ConsumerConfig{
		Concurrency:     must(strconv.Atoi(os.Getenv("CONCURRENCY"))),
		Lease:           must(time.ParseDuration(os.Getenv("LEASE") + "s")),
		ShutdownTimeout: time.Millisecond,
	}
	if err := hub.Consume(ctx, receiver, config); err != nil {
		log.Fatal(err)
	}
}

func echo(_ context.Context, message messagehub.Message[any]) (any, error) {
	return message.Content, nil
}

func job(ctx context.Context, message messagehub.Message[int]) error {
	fmt.Println("started", message.ID)
	select {
	case <-time.After(time.Duration(message.Content) * time.Second):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
