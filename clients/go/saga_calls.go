package messagehub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// A SagaState is what the hub says about a saga.
type SagaState struct {
	ID        string    `json:"id"`
	Key       string    `json:"key"`
	Status    string    `json:"status"` // "running", "compensating", "stuck", "completed" or "compensated"
	Cause     string    `json:"cause"`  // why it compensates: "rejected", "failed", "timeout" or "aborted"
	CreatedAt time.Time `json:"created_at"`

	// Steps is empty in the result of [Client.FindSagas].
	Steps []StepState `json:"steps"`
}

// A StepState is what the hub says about a step of a saga.
type StepState struct {
	Name   string          `json:"name"`
	Status string          `json:"status"` // such as "waiting", "done" or "compensated"
	Reply  json.RawMessage `json:"reply"`  // the response that has accepted or rejected its action
}

// StartSaga returns the id of a saga, once the hub has stored it. The hub runs it from there. If its key is
// taken, the error wraps a [*Problem] with the code HUB-1704.
//
// The options that apply are [WithIdempotencyKey], [WithTenant] and [NoTenant].
func (c *Client) StartSaga(ctx context.Context, saga Saga, options ...Option) (string, error) {
	body, key, err := saga.body(ctx, options)
	if err != nil {
		return "", notAccepted(err)
	}
	body["sender_service"] = c.service
	body.setUnlessEmpty("key", saga.Key)

	call, err := newCall(http.MethodPost, sagasPath, body)
	if err != nil {
		return "", notAccepted(err)
	}
	if key != "" {
		call.key, call.hasOwnKey = key, true
	}

	ids, err := c.submit(ctx, call, 1)
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// SignalSaga ends the wait of a step. Later steps, compensations and the end message get the value, which is
// JSON of at most 4 KiB. If the signal is late, the error wraps a [*Problem] with the code HUB-1705, and if
// another came first, one with HUB-1706.
//
// The only option that applies is [WithIdempotencyKey].
func (c *Client) SignalSaga(ctx context.Context, saga SagaRef, step string, value any, options ...Option) (SagaState, error) {
	body, err := signalBody(step, value)
	if err != nil {
		return SagaState{}, notAccepted(err)
	}
	return c.changeSaga(ctx, saga, "signal", body, options)
}

// RejectSaga is like [Client.SignalSaga], but its signal makes the saga compensate.
func (c *Client) RejectSaga(ctx context.Context, saga SagaRef, step, reason string, options ...Option) (SagaState, error) {
	body, err := rejectionBody(step, reason)
	if err != nil {
		return SagaState{}, notAccepted(err)
	}
	return c.changeSaga(ctx, saga, "signal", body, options)
}

// AbortSaga makes a saga compensate. If its pivot has been tried, the error wraps a [*Problem] with the code
// HUB-1702.
//
// The only option that applies is [WithIdempotencyKey].
func (c *Client) AbortSaga(ctx context.Context, saga SagaRef, options ...Option) (SagaState, error) {
	return c.changeSaga(ctx, saga, "abort", fields{}, options)
}

func (c *Client) changeSaga(
	ctx context.Context, saga SagaRef, action string, body fields, options []Option,
) (SagaState, error) {
	saga, err := saga.normalized()
	switch {
	case err != nil:
		return SagaState{}, notAccepted(err)
	case saga.ID != "":
		return c.postSaga(ctx, "/sagas/"+saga.ID+"/"+action, body, options)
	}

	body["key"], body["sender_service"] = saga.Key, cmp.Or(saga.Sender, c.service)
	return c.postSaga(ctx, "/sagas/"+action, body, options)
}

func (c *Client) postSaga(ctx context.Context, path string, body fields, options []Option) (SagaState, error) {
	call, err := newPost(path, body, options)
	if err != nil {
		return SagaState{}, notAccepted(err)
	}

	var state SagaState
	if _, err := c.write(ctx, call, &state, func() bool { return state.ID != "" }); err != nil {
		return SagaState{}, err
	}
	return state, nil
}

// FindSagas returns the sagas that the client's service has started with a key, newest first.
func (c *Client) FindSagas(ctx context.Context, key string) ([]SagaState, error) {
	if err := (fields{"key": key}).check(); err != nil {
		return nil, notAccepted(err)
	}

	var sagas []SagaState
	query := url.Values{"key": {key}, "sender_service": {c.service}}
	for {
		var page struct {
			Items      []SagaState `json:"items"`
			NextCursor string      `json:"next_cursor"`
		}
		if err := c.Call(ctx, http.MethodGet, "/sagas?"+query.Encode(), nil, &page); err != nil {
			return nil, err
		}

		sagas = append(sagas, page.Items...)
		if page.NextCursor == "" {
			return sagas, nil
		}
		query.Set("cursor", page.NextCursor)
	}
}

// WaitForSaga returns a saga once it has ended or is stuck, so check its status. If ctx ends first, the error
// matches that of ctx, and the saga goes on.
func (c *Client) WaitForSaga(ctx context.Context, id string) (SagaState, error) {
	saga, err := SagaRef{ID: id}.normalized()
	if err != nil {
		return SagaState{}, err
	}

	// Short waits leave time to fail over if a node hangs.
	wait := seconds(min(c.timeout/3, maxWait))
	path := fmt.Sprintf("/sagas/%s?wait=%d", saga.ID, wait)

	for {
		var state SagaState
		if err := c.Call(ctx, http.MethodGet, path, nil, &state); err != nil {
			return SagaState{}, waitError(ctx, id, err)
		}
		if state.Status != "running" && state.Status != "compensating" {
			return state, nil
		}
	}
}

// waitError does not match ErrNotAccepted, which a caller could take for a saga that has not started.
func waitError(ctx context.Context, id string, err error) error {
	var problem *Problem
	switch {
	case ctx.Err() != nil:
		err = ctx.Err()
	case errors.As(err, &problem):
		err = problem
	default:
		err = errors.New(err.Error())
	}
	return fmt.Errorf("cannot wait for the saga %s: %w", id, err)
}
