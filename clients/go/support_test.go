package messagehub

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// patience is reached only by a test that fails.
const patience = time.Minute

func TestMain(m *testing.M) {
	// The developer's own token and nodes are not meant for these tests.
	os.Clearenv()
	m.Run()
}

// A fakeNode responds as a real one does only at bad moments. The tests with real nodes are in clients/tests.
type fakeNode struct {
	*httptest.Server
	mu   sync.Mutex
	seen []seenRequest
}

type seenRequest struct {
	path   string
	header http.Header
	body   string
	at     time.Time
}

// newNode gives its responses in turn, and repeats the last.
func newNode(t *testing.T, responses ...http.HandlerFunc) *fakeNode {
	node := &fakeNode{}
	node.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}

		node.mu.Lock()
		respond := responses[min(len(node.seen), len(responses)-1)]
		node.seen = append(node.seen, seenRequest{r.URL.RequestURI(), r.Header, string(body), time.Now()})
		node.mu.Unlock()

		r.Body = io.NopCloser(bytes.NewReader(body))
		respond(w, r)
	}))

	t.Cleanup(node.Close)
	return node
}

func (n *fakeNode) requests() []seenRequest {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.seen)
}

func respond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

var (
	accept       = respond(202, `{"id": "m1", "status": "pending"}`)
	unauthorized = respond(401, `{"code": "HUB-1102", "detail": "the token has expired"}`)
)

func cut(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func newClient(t *testing.T, config Config, nodes ...*fakeNode) *Client {
	t.Helper()
	config.Service = "shop"
	for _, node := range nodes {
		config.URL += "," + node.URL
	}

	client, err := NewClient(config)
	wantError(t, err, nil)
	return client
}

func send(t *testing.T, client *Client, options ...Option) error {
	_, err := client.Send(t.Context(), "mail", "welcome", "Ada", options...)
	return err
}

func await[T any](t *testing.T, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(patience):
		t.Fatal("timed out")
	}
	return value
}

func until(t *testing.T, isReached func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !isReached(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out")
		}
	}
}

func wantEqual[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func wantText(t *testing.T, got any, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		t.Fatalf("%q is not in: %v", part, got)
	}
}

func wantUnknownOutcome(t *testing.T, err error) *UnknownOutcomeError {
	t.Helper()
	var unknown *UnknownOutcomeError
	if !errors.As(err, &unknown) || errors.Is(err, ErrNotAccepted) {
		t.Fatalf("got the error %v, want an unknown outcome", err)
	}
	return unknown
}
