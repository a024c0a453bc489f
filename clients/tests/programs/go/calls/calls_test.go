// Tests of the calls against the real hub that the environment names. test_go.py runs them.
package calls

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"messagehub"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func pullService(t *testing.T, settings map[string]any) (*messagehub.Client, string) {
	name := strings.ToLower(rand.Text())
	hub, err := messagehub.NewClient(messagehub.Config{Service: name, Timeout: 2 * time.Minute})
	check(t, err)
	check(t, hub.Register(t.Context(), messagehub.Registration{Pull: true, Settings: settings}))
	return hub, name
}

// echoService replies to "echo" with the content, and rejects "reject".
func echoService(t *testing.T) (*messagehub.Client, string) {
	receiver, err := messagehub.NewReceiver(messagehub.ReceiverConfig{})
	check(t, err)
	messagehub.HandleRequest(receiver, "echo", func(_ context.Context, message messagehub.Message[any]) (any, error) {
		return message.Content, nil
	})
	messagehub.Handle(receiver, "reject", func(_ context.Context, message messagehub.Message[string]) error {
		return messagehub.Reject(message.Content)
	})
	return consumer(t, receiver)
}

func consumer(t *testing.T, receiver *messagehub.Receiver) (*messagehub.Client, string) {
	hub, name := pullService(t, nil)
	ended := make(chan error)
	go func() { ended <- hub.Consume(t.Context(), receiver, messagehub.ConsumerConfig{}) }()
	t.Cleanup(func() { check(t, <-ended) })
	return hub, name
}

func TestEachOptionSetsItsField(t *testing.T) {
	hub, name := pullService(t, nil)
	tomorrow := time.Now().UTC().Add(24 * time.Hour)
	day := tomorrow.Format(time.DateOnly)

	for _, test := range []struct {
		option      messagehub.Option
		field, want string
	}{
		{messagehub.WithOrderingKey("ada"), "ordering_key", "ada"},
		{messagehub.WithMetadata(map[string]any{"region": "eu"}), "metadata", "region:eu"},
		{messagehub.WithPriority(0), "priority", "0"},
		{messagehub.WithMaxRetries(77), "max_retries", "77"},
		{messagehub.WithDeliverAt(tomorrow), "deliver_at", day},
		{messagehub.WithExpiresAt(tomorrow), "expires_at", day},
		{messagehub.WithDelay(time.Hour), "deliver_at", "Z"},
		{messagehub.WithTTL(time.Hour), "expires_at", "Z"},
	} {
		id, err := hub.Send(t.Context(), name, "t", nil, test.option)
		check(t, err)

		var stored map[string]any
		check(t, hub.Call(t.Context(), "GET", "/messages/"+id, nil, &stored))
		if !strings.Contains(fmt.Sprint(stored[test.field]), test.want) {
			t.Errorf("%s lacks %q: %v", test.field, test.want, stored)
		}
	}
}

func TestARepeatWithTheSameKeyIsTheSameMessage(t *testing.T) {
	hub, name := pullService(t, nil)
	key, priority, keep := messagehub.WithIdempotencyKey(name+" ü"), messagehub.WithPriority(1), messagehub.WithKeepReply()

	first, err := hub.Send(t.Context(), name, "t", 1, key, priority, keep)
	check(t, err)
	second, err := hub.Send(t.Context(), name, "t", 1, keep, priority, key)
	check(t, err)

	if first != second {
		t.Errorf("the ids are %s and %s", first, second)
	}
}

func TestConcurrentSendsEachGetTheirOwnResultAndARepeatAloneIsTheSameMessage(t *testing.T) {
	hub, name := pullService(t, map[string]any{"message_types": []string{"known"}})
	types := []string{"known", "other"}
	send := func(i int) (string, error) {
		return hub.Send(t.Context(), name, types[i%2], i, messagehub.WithIdempotencyKey(fmt.Sprint(name, " ü ", i)))
	}

	ids, failures := make([]string, 40), make([]error, 40)
	var sends sync.WaitGroup
	for i := range ids {
		sends.Add(1)
		go func() {
			defer sends.Done()
			ids[i], failures[i] = send(i)
		}()
	}
	sends.Wait()

	for i := range ids {
		id, err := send(i)
		if id != ids[i] || fmt.Sprint(err) != fmt.Sprint(failures[i]) || (err == nil) != (types[i%2] == "known") {
			t.Errorf("send %d got %q and %v among others, but %q and %v alone", i, ids[i], failures[i], id, err)
		}
	}
}

func TestTheSettingsOfARegistrationTakeEffect(t *testing.T) {
	hub, name := pullService(t, map[string]any{
		"message_types": []string{"known"},
		"delivery":      map[string]any{"ordering": "strict"},
	})

	var service struct {
		Delivery struct{ Mode, Ordering string }
	}
	check(t, hub.Call(t.Context(), "GET", "/services/"+name, nil, &service))
	if service.Delivery.Mode != "pull" || service.Delivery.Ordering != "strict" {
		t.Errorf("the delivery is %+v", service.Delivery)
	}

	_, err := hub.Send(t.Context(), name, "other", nil)
	var problem *messagehub.Problem
	if !errors.Is(err, messagehub.ErrNotAccepted) || !errors.As(err, &problem) || problem.Status != 422 || problem.Cure == "" {
		t.Errorf("a send of another type got %v", err)
	}
}

func TestARequestGetsItsReplyUnchanged(t *testing.T) {
	t.Parallel()
	hub, name := echoService(t)

	for _, content := range []any{json.Number("9007199254740993"), "7", strings.Repeat("<", 60_000), false, nil} {
		var reply any
		check(t, hub.Request(t.Context(), name, "echo", content, &reply))
		if reply != content {
			t.Errorf("the reply to %.40v is %.40v", content, reply)
		}
	}
}

func TestARequestWithoutAUsableReplySaysWhy(t *testing.T) {
	t.Parallel()
	hub, name := echoService(t)

	for _, test := range []struct {
		messageType  string
		content      any
		status, text string
	}{
		{"reject", "sold out\x00" + strings.Repeat("é", 5000), "dead_letter", "sold out"},
		{"reject", 7, "dead_letter", "the content is invalid"},
		{"echo", "no number", "delivered", "its reply is invalid"},
		{"echo", strings.Repeat("x", 70_000), "delivered", "over 64 KiB"},
	} {
		err := hub.Request(t.Context(), name, test.messageType, test.content, new(int))

		var failed *messagehub.ReplyError
		if !errors.As(err, &failed) || failed.Status != test.status || !strings.Contains(err.Error(), test.text) {
			t.Errorf("got %v, want %s with %q", err, test.status, test.text)
		}
	}
}

func TestATypeWithoutAHandlerWaitsForAnotherRelease(t *testing.T) {
	t.Parallel()
	hub, name := echoService(t)
	id, err := hub.Send(t.Context(), name, "new", nil)
	check(t, err)

	var stored struct {
		Status   string
		Attempts []any
	}
	for deadline := time.Now().Add(2 * time.Minute); len(stored.Attempts) < 2; {
		check(t, hub.Call(t.Context(), "GET", "/messages/"+id+"?wait=1", nil, &stored))
		if stored.Status == "dead_letter" || time.Now().After(deadline) {
			t.Fatalf("it was not retried: %+v", stored)
		}
	}
}
