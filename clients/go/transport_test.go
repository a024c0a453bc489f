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

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(request *http.Request) (*http.Response, error) { return f(request) }

func TestAWrappedTransportSeesEveryAttempt(t *testing.T) {
	node := newNode(t, cut, accept)
	wrap := func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(request *http.Request) (*http.Response, error) {
			request = request.Clone(request.Context())
			request.Header.Set("Traceparent", "wrapped")
			return next.RoundTrip(request)
		})
	}

	wantError(t, send(t, newClient(t, Config{WrapTransport: wrap}, node)), nil)

	wantEqual(t, "requests", len(node.requests()), 2)
	for _, request := range node.requests() {
		wantEqual(t, "header", request.header.Get("Traceparent"), "wrapped")
	}
}

func sendThrough(t *testing.T, transport http.RoundTripper) error {
	replace := func(http.RoundTripper) http.RoundTripper { return transport }
	return send(t, newClient(t, Config{Timeout: 500 * time.Millisecond, WrapTransport: replace}, newNode(t, accept)))
}

func TestAnErrorOfATransportThatHidesItsConnectionsIsAnUnknownOutcome(t *testing.T) {
	wantUnknownOutcome(t, sendThrough(t, roundTripper(func(*http.Request) (*http.Response, error) {
		return nil, errors.New("broken")
	})))
}

func TestACallIsNotAcceptedIfAnotherHTTPTransportNeverConnects(t *testing.T) {
	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }

	wantError(t, sendThrough(t, &http.Transport{DialContext: refuse}), ErrNotAccepted)
}
