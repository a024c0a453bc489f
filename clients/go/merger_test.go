package messagehub

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// A busyClient queues its sends, because a node holds as many requests as may be in flight.
type busyClient struct {
	*Client
	t       *testing.T
	node    *fakeNode
	release chan struct{}
}

// newBusyClient takes the responses to the requests after those that are held.
func newBusyClient(t *testing.T, config Config, responses ...http.HandlerFunc) busyClient {
	release := make(chan struct{})
	var hold http.HandlerFunc = func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-release:
			accept(w, r)
		case <-r.Context().Done():
		}
	}

	node := newNode(t, append(slices.Repeat([]http.HandlerFunc{hold}, maxSendRequests), responses...)...)
	config.Timeout = 2 * patience
	client := newClient(t, config, node)
	for range maxSendRequests {
		go send(t, client)
	}
	until(t, func() bool { return len(node.requests()) == maxSendRequests })
	return busyClient{client, t, node, release}
}

type sent struct {
	id  string
	err error
}

// queue returns once the send waits.
func (c busyClient) queue(ctx context.Context, content any, options ...Option) <-chan sent {
	queued := func() int {
		c.merger.mu.Lock()
		defer c.merger.mu.Unlock()
		return c.merger.queue.sends
	}

	before, result := queued(), make(chan sent, 1)
	go func() {
		id, err := c.Send(ctx, "mail", "t", content, options...)
		result <- sent{id, err}
	}()
	until(c.t, func() bool { return queued() > before })
	return result
}

func (c busyClient) endOneRequest() { c.release <- struct{}{} }

func (c busyClient) laterRequests() []seenRequest { return c.node.requests()[maxSendRequests:] }

func bodyOfSend(content int) string {
	return fmt.Sprintf(`{"content":%d,"message_type":"t","sender_service":"shop","target_service":"mail"}`, content)
}

var acceptTwo = respond(200, `{"results": [{"id": "a", "status": "pending"}, {"id": "b", "status": "pending"}]}`)

func TestQueuedSendsShareARequestInWhichEachHasItsOwnContext(t *testing.T) {
	client := newBusyClient(t, Config{}, acceptTwo)
	handled := Envelope{Traceparent: "parent", Tracestate: "broken\n", Metadata: fields{"correlation_id": "é 1%"}}
	first := client.queue(handled.passOn(t.Context()), 1, WithIdempotencyKey("ü 1"))
	second := client.queue(t.Context(), 2, WithIdempotencyKey("two"))

	client.endOneRequest()

	wantEqual(t, "first", await(t, first), sent{id: "a"})
	wantEqual(t, "second", await(t, second), sent{id: "b"})
	request := client.laterRequests()[0]
	wantEqual(t, "path", request.path, "/api/v1/messages/batch?independent=true")
	wantEqual(t, "body", request.body, `{"messages":[`+bodyOfSend(1)+","+bodyOfSend(2)+`],"contexts":[`+
		`{"idempotency_key":"%C3%BC%201","traceparent":"parent","correlation_id":"é 1%"},{"idempotency_key":"two"}]}`)
	for _, name := range []string{"Idempotency-Key", "Traceparent", "Hub-Correlation-Id"} {
		wantEqual(t, name, len(request.header[name]), 0)
	}
}

func TestEachMergedSendSucceedsFailsOrRetriesByItself(t *testing.T) {
	client := newBusyClient(t, Config{}, respond(200, `{"results": [
		{"code": "HUB-1001", "status": 422, "detail": "too large"},
		{"id": "b", "status": "pending"},
		{"code": "HUB-1401", "status": 429, "retry_after_ms": 1}]}`), accept)
	refused, accepted := client.queue(t.Context(), 1), client.queue(t.Context(), 2)
	limited := client.queue(t.Context(), 3, WithIdempotencyKey("three"))

	client.endOneRequest()

	err := await(t, refused).err
	wantError(t, err, ErrNotAccepted)
	wantEqual(t, "status", problemIn(err).Status, 422)
	wantEqual(t, "accepted", await(t, accepted), sent{id: "b"})
	wantEqual(t, "limited", await(t, limited), sent{id: "m1"})
	repeat := client.laterRequests()[1]
	wantEqual(t, "body", repeat.body, bodyOfSend(3))
	wantEqual(t, "key", repeat.header.Get("Idempotency-Key"), "three")
}

func TestAMergedResultSaysWhetherItIsARepeat(t *testing.T) {
	for result, want := range map[string]bool{`{"id": "a", "replayed": true}`: true, `{"id": "a"}`: false} {
		response, _ := readResult("node", []byte(result))
		wantEqual(t, result, response.isRepeat, want)
	}
}

func TestSendsGoAloneAfterARefusalOfTheirMergedRequest(t *testing.T) {
	client := newBusyClient(t, Config{}, respond(413, "<html>"), accept)
	first, second := client.queue(t.Context(), 1), client.queue(t.Context(), 2)

	client.endOneRequest()

	wantEqual(t, "first", await(t, first), sent{id: "m1"})
	wantEqual(t, "second", await(t, second), sent{id: "m1"})
	wantEqual(t, "requests", len(client.laterRequests()), 3)
}

func TestAMergedRequestWithoutAResultForEachHasAnUnknownOutcome(t *testing.T) {
	for _, response := range []http.HandlerFunc{cut, respond(200, `{"results": [{"id": "a"}]}`)} {
		client := newBusyClient(t, Config{}, response, unauthorized)
		first := client.queue(t.Context(), 1, WithIdempotencyKey("one"))
		second := client.queue(t.Context(), 2, WithIdempotencyKey("two"))

		client.endOneRequest()

		wantEqual(t, "key", wantUnknownOutcome(t, await(t, first).err).IdempotencyKey, "one")
		wantEqual(t, "key", wantUnknownOutcome(t, await(t, second).err).IdempotencyKey, "two")
	}
}

func TestASendThatIsCancelledInTheQueueIsNotSent(t *testing.T) {
	client := newBusyClient(t, Config{}, accept)
	ctx, cancel := context.WithCancel(t.Context())
	cancelled, other := client.queue(ctx, 1), client.queue(t.Context(), 2)

	cancel()
	err := await(t, cancelled).err
	client.endOneRequest()

	wantError(t, err, ErrNotAccepted)
	wantError(t, err, context.Canceled)
	wantEqual(t, "other", await(t, other), sent{id: "m1"})
	wantEqual(t, "body", client.laterRequests()[0].body, bodyOfSend(2))
}

func TestASendThatIsCancelledInFlightHasAnUnknownOutcomeAndItsNeighbourSucceeds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	hasLeft := make(chan struct{})
	client := newBusyClient(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
		cancel()
		<-hasLeft
		acceptTwo(w, r)
	})
	cancelled, other := client.queue(ctx, 1), client.queue(t.Context(), 2)

	client.endOneRequest()
	err := await(t, cancelled).err
	close(hasLeft)

	wantUnknownOutcome(t, err)
	wantEqual(t, "other", await(t, other), sent{id: "b"})
}

func TestAMergedRequestThatHangsEndsWithItsLastCaller(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	client := newBusyClient(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
		cancel()
		hang(w, r)
		close(ended)
	})
	client.queue(ctx, 1)
	client.queue(ctx, 2)

	client.endOneRequest()

	await(t, ended)
}

func TestALargeSendAndARequestDoNotQueue(t *testing.T) {
	client := newBusyClient(t, Config{}, respond(200, `{"id": "m1", "status": "delivered", "reply": {"body": 7}}`))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	_, err := client.Send(ctx, "mail", "t", strings.Repeat("x", 128<<10))

	wantError(t, err, nil)
	wantError(t, client.Request(ctx, "mail", "t", nil, nil), nil)
}

func TestAWrappedTransportGetsTheContextOfEachSend(t *testing.T) {
	type userKey struct{}
	wrap := func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(request *http.Request) (*http.Response, error) {
			request = request.Clone(request.Context())
			request.Header.Set("User", fmt.Sprint(request.Context().Value(userKey{})))
			return next.RoundTrip(request)
		})
	}
	client := newBusyClient(t, Config{WrapTransport: wrap}, accept)
	ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), userKey{}, "ada"), patience)
	defer cancel()

	_, err := client.Send(ctx, "mail", "t", nil)

	wantError(t, err, nil)
	wantEqual(t, "user", client.laterRequests()[0].header.Get("User"), "ada")
}
