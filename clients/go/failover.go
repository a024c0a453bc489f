package messagehub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"time"
)

const (
	initialBackoff = 100 * time.Millisecond
	maxBackoff     = 2 * time.Second
	// With less time, an attempt would only turn a certain failure into an unknown outcome.
	minAttemptTime = 250 * time.Millisecond
)

// do runs a call, and decodes its response into result unless that is nil.
func (c *Client) do(ctx context.Context, call call, result any) error {
	response, err := c.exchange(ctx, call)
	if err != nil || result == nil || len(response.body) == 0 {
		return err
	}

	if err := decodeJSON(response.body, result); err != nil {
		return fmt.Errorf("the call succeeded, but its response does not fit %T: %w", result, err)
	}
	return nil
}

// A success is the response that ends a call.
type success struct {
	body     []byte
	isRepeat bool // an earlier request with the same key had made the result
}

func (c *Client) exchange(ctx context.Context, call call) (*success, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(call.timeout, c.timeout+call.wait))
	defer cancel()

	response, failed := c.tryNodes(ctx, call)
	if failed != nil {
		if dev, ok := c.tokens.(*devDiscovery); ok {
			failed.cause = dev.explain(failed.cause)
		}
		return nil, callError(ctx, call, failed)
	}
	return response, nil
}

// tryNodes asks the nodes in turn, with a pause after each round. Its failure is the sum of all attempts.
func (c *Client) tryNodes(ctx context.Context, call call) (*success, *callFailure) {
	// A node that hangs must leave time for the others.
	share := min(timeLeft(ctx), c.timeout) / time.Duration(len(c.nodes))
	timeout := call.wait + max(share, minAttemptTime)

	node := int(c.preferred.Load())
	backoff := initialBackoff
	var sum callFailure

	for attempts := 1; ctx.Err() == nil; attempts++ {
		response, failed := c.attempt(ctx, c.nodes[node], call, timeout)
		if failed == nil {
			return response, nil
		}

		sum.add(failed)
		if failed.final || errors.Is(ctx.Err(), context.Canceled) {
			break
		}

		node = (node + 1) % len(c.nodes)
		c.preferred.Store(int64(node))
		if sum.unknown && !call.isIdempotent() {
			break
		}
		if attempts%len(c.nodes) != 0 {
			continue
		}

		pause := max(sum.retryAfter, backoff/2+rand.N(backoff/2))
		if pause+minAttemptTime >= timeLeft(ctx) {
			break
		}
		if attempts == 3*len(c.nodes) {
			slog.WarnContext(ctx, "a call to the hub failed; retrying", "error", sum.cause)
		}
		sleep(ctx, pause)
		backoff, sum.retryAfter = min(2*backoff, maxBackoff), 0
	}
	return nil, &sum
}

// A callFailure is the result of one attempt, or of several.
type callFailure struct {
	cause      error
	unknown    bool // the call may have taken effect
	final      bool // a repeat would fail in the same way
	retryAfter time.Duration
}

func (f *callFailure) add(next *callFailure) {
	// A refusal says nothing about an earlier attempt: the token may have expired in between.
	f.unknown = f.unknown || next.unknown || problemIn(next.cause).isPartlyAccepted()
	f.retryAfter = max(f.retryAfter, next.retryAfter)

	// What one node has said tells more than the silence of another.
	if problemIn(f.cause).Code == "" || !errors.Is(next.cause, errNoResponse) {
		f.cause = next.cause
	}
}

func callError(ctx context.Context, call call, failed *callFailure) error {
	cause := cmp.Or(failed.cause, ctx.Err())
	if ended := ctx.Err(); ended != nil && !errors.Is(cause, ended) {
		cause = fmt.Errorf("%w: %w", ended, cause)
	}

	if problemIn(cause).isPartlyAccepted() {
		return cause
	}
	// A rollback is final for its key, whatever became of earlier attempts.
	if failed.unknown && call.method != http.MethodGet && problemIn(cause).Code != codeRolledBack {
		return &UnknownOutcomeError{IdempotencyKey: call.key, Err: cause}
	}
	return notAccepted(cause)
}
