package messagehub

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

var errNoResponse = errors.New("no response")

// An endpoint is a node, and the token for it.
type endpoint struct {
	node, token string
}

// attempt tries a call once at one node.
func (c *Client) attempt(ctx context.Context, node string, call call, timeout time.Duration) (*success, *callFailure) {
	token, err := c.tokens.token(ctx, node)
	if err != nil {
		return nil, &callFailure{cause: err}
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// A wrapped transport may take a trace or credentials from the context of each call.
	if call.isMergeable() && !c.isWrapped {
		return c.merger.attempt(ctx, endpoint{node, token}, call)
	}
	return c.roundTrip(ctx, endpoint{node, token}, call)
}

// roundTrip makes one request.
func (c *Client) roundTrip(ctx context.Context, to endpoint, call call) (*success, *callFailure) {
	// The connection counts, and not the write: net/http can still be writing when a cancelled request returns.
	var dialed, connected atomic.Bool
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { dialed.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	}
	request, err := newRequest(httptrace.WithClientTrace(ctx, trace), to, call)
	if err != nil {
		return nil, &callFailure{cause: err, final: true}
	}

	// An http.Client would follow a redirect, turn the POST into a GET, and report its success.
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		// A transport that does not report its connections may have sent the request.
		isOpaque := c.isWrapped && !dialed.Load()
		return nil, &callFailure{cause: noResponse(to.node, err), unknown: connected.Load() || isOpaque}
	}
	defer response.Body.Close()

	body, err := readBody(response.Body, response.ContentLength)
	if err != nil {
		return nil, &callFailure{cause: noResponse(to.node, err), unknown: true}
	}

	isObject := json.Valid(body) && bytes.TrimSpace(body)[0] == '{'
	if response.StatusCode == http.StatusNoContent || (response.StatusCode/100 == 2 && isObject) {
		return &success{body, response.Header.Get("Idempotent-Replayed") == "true"}, nil
	}
	return nil, readFailure(to.node, response.StatusCode, response.Header, body)
}

func newRequest(ctx context.Context, to endpoint, call call) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, call.method, to.node+apiPrefix+call.path, bytes.NewReader(call.body))
	if err != nil {
		return nil, err
	}

	header := request.Header
	maps.Copy(header, call.header)
	header.Set("User-Agent", "message-hub-go")
	if to.token != "" {
		header.Set("Authorization", "Bearer "+to.token)
	}
	if call.body != nil {
		header.Set("Content-Type", "application/json")
	}
	if call.maySend() {
		inheritedFrom(ctx).addTo(header)
	}

	// With this header, net/http repeats a request by itself if a reused connection breaks.
	if call.key != "" && call.isIdempotent() {
		header.Set("Idempotency-Key", escapeKey(call.key))
	}
	return request, nil
}

func noResponse(node string, cause error) error {
	if errors.Is(cause, context.Canceled) {
		return fmt.Errorf("%w from %s: %w", errNoResponse, node, cause)
	}

	cure := "check that the hub runs, and that MESSAGE_HUB_URL names its nodes"
	if errors.As(cause, new(x509.UnknownAuthorityError)) {
		cure = "name your own certificate authority in MESSAGE_HUB_CA_FILE"
	}
	return fmt.Errorf("%w from %s: %w (%s)", errNoResponse, node, cause, cure)
}

func notFromHub(node string, status int) error {
	return fmt.Errorf("%s responded with %d, but not like a Message Hub", node, status)
}

// A batchResult is a problem, or an accepted message, whose status is a word.
type batchResult struct {
	Problem
	Status json.RawMessage `json:"status"`
}

func (r batchResult) problem() Problem {
	if status, err := strconv.Atoi(string(r.Status)); err == nil {
		r.Problem.Status = status
	}
	return r.Problem
}

func readFailure(node string, status int, header http.Header, body []byte) *callFailure {
	var failed callFailure
	if wait, err := strconv.ParseUint(header.Get("Retry-After"), 10, 32); err == nil {
		failed.retryAfter = time.Duration(wait) * time.Second
	}

	var problem struct {
		Problem
		Outcome      string        `json:"outcome"`
		RetryAfterMS *int          `json:"retry_after_ms"`
		Results      []batchResult `json:"results"`
	}
	if json.Unmarshal(body, &problem) != nil || !strings.HasPrefix(problem.Code, "HUB-") {
		failed.cause = notFromHub(node, status)
		// A proxy does not know what the node did, and a success may have lost the end of its body.
		failed.unknown = status >= 500 || status/100 == 2
		failed.final = !failed.unknown && !isTransient(status)
		return &failed
	}

	problem.Status, problem.Body = status, body
	for _, result := range problem.Results {
		problem.Problem.Results = append(problem.Problem.Results, result.problem())
	}
	failed.cause = &problem.Problem
	failed.unknown = problem.Outcome == "unknown" || problem.Code == codeKeyInProgress ||
		(status >= 500 && status != http.StatusServiceUnavailable)
	if problem.RetryAfterMS != nil {
		failed.retryAfter = time.Duration(*problem.RetryAfterMS) * time.Millisecond
	}

	// An atomic batch gets 422 for a full backlog, too.
	isBacklogFull := status == http.StatusUnprocessableEntity && problem.RetryAfterMS != nil
	failed.final = !failed.unknown && !isBacklogFull && !isTransient(status)
	return &failed
}
