package messagehub

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

const pollWait = 2 * time.Second // short, because a shutdown waits for the last poll

type receiveBody struct {
	Max          int      `json:"max"`
	Ahead        int      `json:"ahead"`
	LeaseSeconds int      `json:"lease_seconds"`
	WaitSeconds  int      `json:"wait_seconds,omitempty"`
	Results      []report `json:"results,omitempty"`
}

// receive reports the results of a call, and leases messages.
func (c *Client) receive(ctx context.Context, planned *receiveCall, lease time.Duration, isFirst bool) ([]rawMessage, error) {
	body := receiveBody{Max: planned.max, Ahead: planned.ahead, LeaseSeconds: seconds(lease), Results: planned.results}
	if planned.isPoll() {
		body.WaitSeconds = seconds(pollWait)
	}

	call, err := newCall(http.MethodPost, "/services/"+c.service+"/receive", body)
	if err != nil {
		return nil, err
	}
	call.wait = time.Duration(body.WaitSeconds) * time.Second
	if isFirst {
		// A new consumer may have the fix for the messages that failed, so the hub retries them now.
		call.header = http.Header{"Hub-Consumer-Started": {"true"}}
	}

	var response struct {
		Messages []rawMessage
		Results  []batchResult
	}
	if err := c.do(ctx, call, &response); err != nil {
		return nil, err
	}
	if len(response.Results) != len(planned.results) {
		return nil, fmt.Errorf("the response has %d results instead of %d", len(response.Results), len(planned.results))
	}

	for i, result := range planned.results {
		result.noteResponse(ctx, response.Results[i])
	}
	return response.Messages, nil
}

// refusals decides which errors end a consumer.
type refusals struct {
	client *Client

	hasReceived  bool
	refusedSince time.Time
}

// isLasting takes the result of each call, also nil. A refusal at the start means a wrong setting. Later, a token or
// a registration may return.
func (r *refusals) isLasting(err error) bool {
	r.hasReceived = r.hasReceived || err == nil
	if !isRefusal(err) || (r.hasReceived && r.client.awaitsRenewal(err)) {
		r.refusedSince = time.Time{}
		return false
	}

	if r.refusedSince.IsZero() {
		r.refusedSince = time.Now()
	}
	return !r.hasReceived || time.Since(r.refusedSince) > r.client.timeout
}

// awaitsRenewal reports whether the hub has refused a token that its file may yet replace.
func (c *Client) awaitsRenewal(err error) bool {
	_, isFile := c.tokens.(*tokenFile)
	return isFile && problemIn(err).Status == http.StatusUnauthorized
}
