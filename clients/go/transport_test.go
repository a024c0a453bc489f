package messagehub

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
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

func TestAConnectionThatStopsRespondingIsNotUsedAgainOverHTTPS(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var deadConnection atomic.Value
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if deadConnection.CompareAndSwap(nil, r.RemoteAddr) {
			cancel()
			<-t.Context().Done()
		} else if deadConnection.Load() == r.RemoteAddr {
			t.Error("the dead connection is used again")
		}
		accept(w, r)
	}))
	node.EnableHTTP2 = true
	node.StartTLS()
	t.Cleanup(node.Close)
	client := newClient(t, Config{URL: node.URL, CAFile: writeCAFile(t, node)})

	_, err := client.Send(ctx, "mail", "welcome", nil)
	wantUnknownOutcome(t, err)

	wantError(t, send(t, client), nil)
}
