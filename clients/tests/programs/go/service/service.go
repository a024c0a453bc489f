package main

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"messagehub"
)

func addHandlers(receiver *messagehub.Receiver) {
	always := func(messageType string, reply any, err error) {
		messagehub.HandleRequest(receiver, messageType, func(context.Context, messagehub.Message[any]) (any, error) {
			return reply, err
		})
	}
	always("large", strings.Repeat("x", 70_000), nil)
	always("not-json", math.NaN(), nil)
	always("ignore", nil, nil)
	always("generator", slices.Values([]int{1, 2, 3}), nil)
	always("error", nil, os.ErrClosed)
	always("reject", nil, messagehub.Reject("no thanks"))

	messagehub.HandleRequest(receiver, "describe*", describe)
	messagehub.HandleRequest(receiver, "echo", echo)
	messagehub.HandleRequest(receiver, "read-reply", readReply)
	messagehub.HandleRequest(receiver, "fail-once", failOnce)
	messagehub.Handle(receiver, "job", job)
	messagehub.Handle(receiver, "detached-job", func(ctx context.Context, message messagehub.Message[string]) error {
		return job(context.WithoutCancel(ctx), message)
	})
	messagehub.Handle(receiver, "postpone", postpone)
	messagehub.Handle(receiver, "snooze-twice", snoozeTwice)
}

// A description adds the names that Python has for two fields.
type description struct {
	messagehub.Message[any]
	Type   string `json:"type"`
	Sender string `json:"sender"`
	Call   int64  `json:"call"`
}

var calls atomic.Int64

func describe(_ context.Context, message messagehub.Message[any]) (description, error) {
	return description{message, message.Type, message.Sender, calls.Add(1)}, nil
}

func echo(_ context.Context, message messagehub.Message[any]) (any, error) {
	return message.Content, nil
}

func readReply(_ context.Context, message messagehub.Message[string]) (reply any, err error) {
	err = message.Saga.Reply(message.Content, &reply)
	return reply, err
}

func failOnce(_ context.Context, message messagehub.Message[string]) (int, error) {
	switch {
	case message.Attempt > 1:
		return message.Attempt, nil
	case message.Content == "retry":
		return 0, messagehub.Retry("not yet")
	case message.Content == "later":
		return 0, messagehub.RetryAfter(time.Second, "not yet")
	}
	panic("password")
}

func postpone(_ context.Context, message messagehub.Message[bool]) error {
	if message.Content {
		return messagehub.RetryOnlyThisAfter(4*time.Minute, "not yet")
	}
	return messagehub.RetryAfter(4*time.Minute, "not yet")
}

func snoozeTwice(_ context.Context, message messagehub.Message[any]) error {
	if message.Attempt <= 2 {
		return messagehub.Snooze(time.Second, "not yet")
	}
	return nil
}

func job(ctx context.Context, message messagehub.Message[string]) error {
	fmt.Println("started", message.Content)
	for ctx.Err() == nil && !exists(message.Content) {
		time.Sleep(20 * time.Millisecond)
	}

	fmt.Println("left", message.Content)
	// Once the context has ended, the SDK must not take this for success.
	return nil
}
