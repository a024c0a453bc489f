package messagehub

import (
	"context"
	"log/slog"
	"net/http"
	"time"
)

const (
	pollWait   = 2 * time.Second // short, because a shutdown waits for the last poll
	maxReceive = 100
)

// A poller leases messages, and decides which errors end a consumer.
type poller struct {
	client *Client
	lease  time.Duration

	hasReceived  bool
	refusedSince time.Time
}

// poll fails only for a lasting refusal. After any other error, it pauses and returns no messages.
func (p *poller) poll(ctx context.Context, most int) ([]rawMessage, error) {
	messages, err := p.receive(ctx, most)
	if err == nil {
		p.hasReceived, p.refusedSince = true, time.Time{}
		return messages, nil
	}
	if p.isLastingRefusal(err) {
		return nil, err
	}

	slog.WarnContext(ctx, "cannot receive messages", "error", err)
	sleep(ctx, pollWait)
	return nil, nil
}

func (p *poller) receive(ctx context.Context, most int) ([]rawMessage, error) {
	// A cancelled poll could drop messages that are leased already.
	ctx, cancel := outlive(ctx, pollWait+reportTime, ErrShutdown)
	defer cancel()

	body := fields{"max": min(most, maxReceive), "lease_seconds": seconds(p.lease), "wait_seconds": seconds(pollWait)}
	call, err := newCall(http.MethodPost, "/services/"+p.client.service+"/receive", body)
	if err != nil {
		return nil, err
	}

	call.wait = pollWait
	if !p.hasReceived {
		// A new consumer may have the fix for the messages that failed, so the hub retries them now.
		call.header = http.Header{"Hub-Consumer-Started": {"true"}}
	}

	var batch struct{ Messages []rawMessage }
	err = p.client.do(ctx, call, &batch)
	return batch.Messages, err
}

// isLastingRefusal takes a refusal at the start for a wrong setting. Later, a token or a registration may return.
func (p *poller) isLastingRefusal(err error) bool {
	if !isRefusal(err) || (p.hasReceived && p.client.awaitsRenewal(err)) {
		p.refusedSince = time.Time{}
		return false
	}

	if p.refusedSince.IsZero() {
		p.refusedSince = time.Now()
	}
	return !p.hasReceived || time.Since(p.refusedSince) > p.client.timeout
}

// awaitsRenewal reports whether the hub has refused a token that its file may yet replace.
func (c *Client) awaitsRenewal(err error) bool {
	_, isFile := c.tokens.(*tokenFile)
	return isFile && problemIn(err).Status == http.StatusUnauthorized
}
