package messagehub

import (
	"context"
	"net/http"
	"path"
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

var (
	oneMessage = respond(200, `{"messages": [{"id": "m1", "message_type": "t", "content": null, "attempt": 3}]}`)
	oneAcked   = respond(200, `{"results": [{}]}`)
)

func TestAHandlerAndItsAckOutliveTheContextOfTheConsumer(t *testing.T) {
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, oneMessage, respond(503, "restarting"), oneAcked)
	receiver := newReceiver(t, func(ctx context.Context, _ Message[any]) error {
		shutDown()
		return ctx.Err()
	})

	wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), receiver)), nil)

	wantEqual(t, "requests", len(node.requests()), 3)
	wantEqual(t, "ack", node.requests()[2].body, `{"attempts":[3],"ids":["m1"]}`)
}

func TestAMessageOfTheLastPollIsReleased(t *testing.T) {
	ctx, shutDown := context.WithCancel(t.Context())
	actions := make(chan string, 1)
	node := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		shutDown()
		oneMessage(w, r)
	}, func(w http.ResponseWriter, r *http.Request) {
		actions <- path.Base(r.URL.Path)
		w.WriteHeader(204)
	})

	wantError(t, await(t, consume(ctx, newClient(t, Config{}, node), newReceiver(t, succeed))), nil)

	wantEqual(t, "action", await(t, actions), "release")
}

func TestAShutdownNacksAndLeavesAHandlerThatIgnoresItsContext(t *testing.T) {
	t.Parallel()
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, oneMessage, respond(204, ""))
	receiver := newReceiver(t, func(context.Context, Message[any]) error {
		shutDown()
		<-t.Context().Done()
		return nil
	})

	config := ConsumerConfig{Concurrency: 1, ShutdownTimeout: time.Millisecond}
	wantError(t, newClient(t, Config{}, node).Consume(ctx, receiver, config), nil)

	want := `{"attempt":3,"delay_seconds":0,"reason":"cut off by a shutdown","reject":false,"snooze":false}`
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
		poller := poller{client: client, hasReceived: true, refusedSince: time.Now().Add(-test.since)}

		wantEqual(t, name, poller.isLastingRefusal(&Problem{Code: "HUB-1000", Status: test.status}), test.ends)
	}
}

func TestAnAckWaitsForTheRenewalOfTheTokenFile(t *testing.T) {
	write := useTokenFile(t)
	write("old")
	ctx, shutDown := context.WithCancel(t.Context())
	node := newNode(t, oneMessage, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer new" {
			oneAcked(w, r)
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

func TestAcksThatWaitGoInOneBatchAndEachGetsItsResult(t *testing.T) {
	node := newNode(t, respond(200, `{"results": [{}, {"code": "HUB-1203", "detail": "it is cancelled"}]}`))
	reporter := newReporter(newClient(t, Config{}, node))
	first, second := make(chan error, 1), make(chan error, 1)
	reporter.acks <- pendingAck{&lease{messageID: "m1"}, first}
	reporter.acks <- pendingAck{&lease{messageID: "m2"}, second}

	go reporter.sendBatches(t.Context())

	wantError(t, await(t, first), nil)
	wantText(t, await(t, second), "it is cancelled")
	wantText(t, node.requests()[0].body, `"ids":["m1","m2"]`)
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
