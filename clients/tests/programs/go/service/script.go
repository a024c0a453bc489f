package main

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"messagehub"
)

// A script has calls that are made at once, and how each attempt then ends.
type script struct {
	Target string
	Calls  []scriptedCall
	Ends   []string
}

type scriptedCall struct {
	Way     string
	Content json.RawMessage
}

func addScripts(receiver *messagehub.Receiver, hub *messagehub.Client) {
	messagehub.Handle(receiver, "script", func(ctx context.Context, message messagehub.Message[script]) error {
		script := message.Content
		failures := make([]error, len(script.Calls))
		var calls sync.WaitGroup
		for i, call := range script.Calls {
			calls.Add(1)
			go func() {
				defer calls.Done()
				failures[i] = call.run(ctx, hub, script.Target)
			}()
		}
		calls.Wait()

		switch err := errors.Join(failures...); {
		case err != nil || message.Attempt > len(script.Ends):
			return err
		case script.Ends[message.Attempt-1] == "snooze":
			return messagehub.Snooze(time.Second, "not yet")
		}
		return messagehub.RetryAfter(0, "not yet")
	})

	messagehub.Handle(receiver, "send-after-failure", func(ctx context.Context, message messagehub.Message[string]) error {
		time.AfterFunc(200*time.Millisecond, func() {
			if _, err := hub.Send(context.WithoutCancel(ctx), message.Content, "send", 7); err != nil {
				panic(err)
			}
		})
		return messagehub.RetryAfter(0, "not yet")
	})
}

func (c scriptedCall) run(ctx context.Context, hub *messagehub.Client, target string) (err error) {
	switch c.Way {
	case "send":
		_, err = hub.Send(ctx, target, c.Way, c.Content)
	case "publish":
		_, err = hub.Publish(ctx, target+".events", c.Way, c.Content)
	case "batch":
		_, err = hub.SendBatch(ctx, []messagehub.BatchMessage{{Target: target, Type: c.Way, Content: c.Content}})
	case "saga":
		saga := oneStep(target, c.Way)
		saga.Steps[0].Action.Content = c.Content
		_, err = hub.StartSaga(ctx, saga)
	case "request":
		err = hub.Request(ctx, target, c.Way, c.Content, nil)
	}
	return err
}
