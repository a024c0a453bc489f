package messagehub

import (
	"context"
	"errors"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"
)

func TestAFailedAttemptIsRepeatedUnchangedAtTheNextNode(t *testing.T) {
	for name, test := range map[string]struct {
		first     http.HandlerFunc
		isUnknown bool
	}{
		"rate limit":      {respond(429, `{"code": "HUB-1401"}`), false},
		"no leader":       {respond(503, `{"code": "HUB-1501"}`), false},
		"full backlog":    {respond(422, `{"code": "HUB-1209", "retry_after_ms": 1}`), false},
		"unknown outcome": {respond(503, `{"code": "HUB-1501", "outcome": "unknown"}`), true},
		"key in progress": {respond(409, `{"code": "HUB-1205"}`), true},
		"503 of a proxy":  {respond(503, "<html>"), true},
		"half a body":     {respond(202, `{"id":`), true},
		"cut connection":  {cut, true},
	} {
		t.Run(name, func(t *testing.T) {
			first, second := newNode(t, test.first), newNode(t, unauthorized)

			err := send(t, newClient(t, Config{}, first, second))

			wantEqual(t, "last status", problemIn(err).Status, 401)
			original, repeat := first.requests()[0], second.requests()[0]
			key := original.header.Get("Idempotency-Key")
			wantEqual(t, "body", repeat.body, original.body)
			wantEqual(t, "key", repeat.header.Get("Idempotency-Key"), key)

			if test.isUnknown {
				wantEqual(t, "key of the error", wantUnknownOutcome(t, err).IdempotencyKey, key)
			} else {
				wantError(t, err, ErrNotAccepted)
			}
		})
	}
}

func TestANodeThatHangsCostsItsShareOnlyOnce(t *testing.T) {
	t.Parallel()
	hanging, healthy := newNode(t, hang), newNode(t, accept)
	client := newClient(t, Config{Timeout: 8 * time.Second}, hanging, healthy, healthy)

	wantError(t, send(t, client), nil)
	wantError(t, send(t, client), nil)

	wantEqual(t, "requests to the hanging node", len(hanging.requests()), 1)
}

func TestACallWaitsForRetryAfter(t *testing.T) {
	t.Parallel()
	node := newNode(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(429)
	}, accept)

	wantError(t, send(t, newClient(t, Config{}, node)), nil)

	if seen := node.requests(); seen[1].at.Sub(seen[0].at) < time.Second {
		t.Error("the repeat came too early")
	}
}

func TestACallThatNeverConnectsIsNotAccepted(t *testing.T) {
	client := newClient(t, Config{Timeout: 500 * time.Millisecond}, newNode(t, accept))
	client.transport.(*http.Transport).DialContext = func(context.Context, string, string) (net.Conn, error) {
		return nil, syscall.ECONNREFUSED
	}

	wantError(t, send(t, client), ErrNotAccepted)
}

func TestAContextThatEndsIsAnUnknownOutcomeOnlyAfterTheWrite(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	node := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		cancel()
		hang(w, r)
	})
	client := newClient(t, Config{}, node)

	_, err := client.Send(ctx, "mail", "welcome", nil)
	wantUnknownOutcome(t, err)
	wantError(t, err, context.Canceled)

	_, err = client.Send(ctx, "mail", "welcome", nil)
	wantError(t, err, ErrNotAccepted)
	wantError(t, err, context.Canceled)
	wantEqual(t, "requests", len(node.requests()), 1)
}

func TestACallWhoseKeyTheHubIgnoresIsNotRepeatedEvenOnAReusedConnection(t *testing.T) {
	for _, path := range []string{"/services/mail/test", "/cluster/transfer-leader"} {
		node := newNode(t, accept, cut, accept)
		client := newClient(t, Config{}, node)
		wantError(t, send(t, client), nil)

		wantUnknownOutcome(t, client.Call(t.Context(), "POST", path, nil, nil))
		wantEqual(t, "requests", len(node.requests()), 2)
	}
}

func TestARollbackSettlesAnUnknownOutcome(t *testing.T) {
	client := newClient(t, Config{}, newNode(t, cut, respond(409, `{"code": "HUB-1612", "votes": []}`)))

	err := client.Call(t.Context(), "POST", "/transactions?mode=one_shot", fields{}, nil)

	wantError(t, err, ErrNotAccepted)
	wantText(t, string(problemIn(err).Body), "votes")
}

func TestTheResponseOfAnotherServerIsNoSuccess(t *testing.T) {
	redirecting := newNode(t, http.RedirectHandler("/login", 302).ServeHTTP, accept)
	wantError(t, send(t, newClient(t, Config{}, redirecting)), ErrNotAccepted)

	wantUnknownOutcome(t, send(t, newClient(t, Config{}, newNode(t, respond(200, "{}")))))
}

func TestARequestRepeatsItsSendUntilTheReply(t *testing.T) {
	node := newNode(t, accept, respond(200, `{"id": "m1", "status": "delivered", "reply": {"body": 7}}`))

	var reply int
	wantError(t, newClient(t, Config{}, node).Request(t.Context(), "mail", "count", nil, &reply), nil)

	seen := node.requests()
	wantEqual(t, "reply", reply, 7)
	wantEqual(t, "key", seen[1].header.Get("Idempotency-Key"), seen[0].header.Get("Idempotency-Key"))
}

func TestAnAcceptedRequestWhoseWaitEndsIsStillOpen(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancelling := func(w http.ResponseWriter, r *http.Request) {
		cancel()
		hang(w, r)
	}

	for _, second := range []http.HandlerFunc{unauthorized, cancelling} {
		err := newClient(t, Config{}, newNode(t, accept, second)).Request(ctx, "mail", "count", nil, nil)

		wantError(t, err, ErrReplyTimeout)
		wantEqual(t, "message", err.(*ReplyError).MessageID, "m1")
		wantEqual(t, "matches ErrNotAccepted", errors.Is(err, ErrNotAccepted), false)
	}
}
