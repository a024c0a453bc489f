package messagehub

import (
	"context"
	"net/http"
	"testing"
	"time"
)

func consume(ctx context.Context, client *Client, receiver *Receiver) <-chan error {
	ended := make(chan error, 1)
	// With one slot, no poll comes between the calls about a message.
	config := ConsumerConfig{Concurrency: 1, Lease: maxLease, ShutdownTimeout: patience}
	go func() { ended <- client.Consume(ctx, receiver, config) }()
	return ended
}

func leased(id string) string {
	return `{"id": "` + id + `", "message_type": "t", "content": null, "attempt": 3}`
}

var (
	oneMessage = respond(200, `{"messages": [`+leased("m1")+`]}`)
	oneStored  = respond(200, `{"results": [{}]}`)
)

// lastCall is the body of a call that asks for no messages.
func lastCall(result string) string {
	return `{"max":0,"ahead":0,"lease_seconds":300,"results":[` + result + `]}`
}

func TestAHandlerAndItsAckOutliveTheContextOfTheConsumer(t *testing.T) {
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, oneMessage, respond(503, "restarting"), oneStored)
	receiver := newReceiver(t, func(ctx context.Context, _ Message[any]) error {
		shutDown()
		return ctx.Err()
	})

	wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), receiver)), nil)

	wantEqual(t, "requests", len(node.requests()), 3)
	wantEqual(t, "ack", node.requests()[2].body, lastCall(`{"id":"m1","attempt":3,"action":"ack"}`))
}

func TestAMessageOfTheLastPollIsReleased(t *testing.T) {
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		shutDown()
		oneMessage(w, r)
	}, oneStored)

	wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), newReceiver(t, succeed))), nil)

	wantEqual(t, "release", node.requests()[1].body, lastCall(`{"id":"m1","attempt":3,"action":"release"}`))
}

func TestAShutdownNacksAndLeavesAHandlerThatIgnoresItsContext(t *testing.T) {
	t.Parallel()
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, oneMessage, oneStored)
	receiver := newReceiver(t, func(context.Context, Message[any]) error {
		shutDown()
		<-t.Context().Done()
		return nil
	})

	config := ConsumerConfig{Concurrency: 1, Lease: maxLease, ShutdownTimeout: time.Millisecond}
	wantError(t, newClient(t, Config{}, node).Consume(ctx, receiver, config), nil)

	want := lastCall(`{"id":"m1","attempt":3,"action":"nack","delay_seconds":0,"reason":"cut off by a shutdown"}`)
	wantEqual(t, "nack", node.requests()[1].body, want)
}

func TestARefusalAtTheStartEndsAConsumerAtOnce(t *testing.T) {
	useTokenFile(t)("wrong")
	node := newNode(t, unauthorized)

	err := await(t, consume(t.Context(), newClient(t, Config{}, node), newReceiver(t, succeed)))

	wantEqual(t, "status", problemIn(err).Status, 401)
	wantEqual(t, "requests", len(node.requests()), 1)
}

func TestALaterRefusalEndsAConsumerIfItLastsAndNoFileCanCureIt(t *testing.T) {
	for name, test := range map[string]struct {
		tokens tokenSource
		status int
		since  time.Duration
		ends   bool
	}{
		"short":         {fixedToken("a"), 401, 0, false},
		"lasting":       {fixedToken("a"), 401, time.Hour, true},
		"outage":        {fixedToken("a"), 503, time.Hour, false},
		"expired file":  {&tokenFile{}, 401, time.Hour, false},
		"missing scope": {&tokenFile{}, 403, time.Hour, true},
	} {
		client := &Client{tokens: test.tokens, timeout: patience}
		refusals := refusals{client: client, hasReceived: true, refusedSince: time.Now().Add(-test.since)}

		wantEqual(t, name, refusals.isLasting(&Problem{Code: "HUB-1000", Status: test.status}), test.ends)
	}
}

func TestAnAckWaitsForTheRenewalOfTheTokenFile(t *testing.T) {
	write := useTokenFile(t)
	write("old")
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, oneMessage, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer new" {
			oneStored(w, r)
			return
		}
		shutDown()
		unauthorized(w, r)
	})

	ended := consume(ctx, newClient(t, Config{}, node), newReceiver(t, succeed))
	await(t, ctx.Done())
	write("new")
	wantError(t, await(t, ended), nil)

	seen := node.requests()
	wantEqual(t, "token of the last ack", seen[len(seen)-1].header.Get("Authorization"), "Bearer new")
}

func TestAnAckBringsTheNextMessagesAndAShutdownReleasesThoseThatWait(t *testing.T) {
	ctx, shutDown := context.WithCancel(t.Context())
	twoMessages := respond(200, `{"messages": [`+leased("last")+","+leased("ahead")+`], "results": [{}]}`)
	node := newNode(t, oneMessage, twoMessages, oneStored)
	receiver := newReceiver(t, func(ctx context.Context, message Message[any]) error {
		switch message.ID {
		case "last":
			shutDown()
			// The release must not wait for this handler.
			for len(node.requests()) < 3 && sleep(ctx, time.Millisecond) {
			}
		case "ahead":
			t.Error("the message has started")
		}
		return nil
	})

	wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), receiver)), nil)

	seen := node.requests()
	wantEqual(t, "requests", len(seen), 4)
	wantText(t, seen[1].body, `{"max":1,`)
	wantEqual(t, "release", seen[2].body, lastCall(`{"id":"ahead","attempt":3,"action":"release"}`))
	wantEqual(t, "last call", seen[3].body, lastCall(`{"id":"last","attempt":3,"action":"ack"}`))
}

func TestAMessageBehindASlowHandlerIsReleasedAndNeverStarts(t *testing.T) {
	t.Parallel()
	ctx, shutDown := context.WithCancel(t.Context())
	twoMessages := respond(200, `{"messages": [`+leased("slow")+","+leased("ahead")+","+leased("ahead")+`]}`)
	node := newNode(t, twoMessages, func(w http.ResponseWriter, r *http.Request) {
		shutDown()
		oneStored(w, r)
	})
	receiver := newReceiver(t, func(_ context.Context, message Message[any]) error {
		if message.ID != "slow" {
			t.Error("the message has started")
		}
		<-ctx.Done()
		return nil
	})

	wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), receiver)), nil)

	wantEqual(t, "release", node.requests()[1].body, lastCall(`{"id":"ahead","attempt":3,"action":"release"}`))
}

func TestResultsAreRepeatedUnlessTheHubItselfRefusesThem(t *testing.T) {
	for name, test := range map[string]struct {
		response http.HandlerFunc
		requests int
	}{
		"hub":             {unauthorized, 2},
		"proxy":           {respond(404, "<html>"), 3},
		"missing results": {respond(200, "{}"), 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, shutDown := context.WithCancel(t.Context())
			node := newNode(t, oneMessage, test.response, oneStored)
			receiver := newReceiver(t, func(context.Context, Message[any]) error {
				shutDown()
				return Reject("no")
			})

			wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), receiver)), nil)

			seen := node.requests()
			wantEqual(t, "requests", len(seen), test.requests)
			wantEqual(t, "nack", seen[len(seen)-1].body,
				lastCall(`{"id":"m1","attempt":3,"action":"nack","reject":true,"reason":"no"}`))
		})
	}
}

func TestAConsumerRefusesWrongSettings(t *testing.T) {
	client := newClient(t, Config{}, newNode(t, unauthorized))

	wantText(t, client.Consume(t.Context(), &Receiver{}, ConsumerConfig{}), "no handler")
	for text, config := range map[string]ConsumerConfig{
		"Concurrency":     {Concurrency: 1001},
		"Lease":           {Lease: 30},
		"ShutdownTimeout": {ShutdownTimeout: -1},
	} {
		wantText(t, client.Consume(t.Context(), newReceiver(t, succeed), config), text)
	}
}
