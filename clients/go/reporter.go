package messagehub

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
)

// A reporter ends a consumer's leases.
type reporter struct {
	client *Client
	acks   chan pendingAck
}

type pendingAck struct {
	lease *lease
	done  chan error
}

func newReporter(client *Client) reporter {
	// Each job has at most one ack, so none waits for room.
	return reporter{client, make(chan pendingAck, maxConcurrency)}
}

func (r reporter) report(ctx context.Context, lease *lease, result outcome) {
	var err error
	switch {
	case result.failure != nil:
		err = r.nack(ctx, lease, result.failure)
	case result.replyDropped:
		err = r.ack(ctx, lease.path("ack"), fields{"attempt": lease.attempt.Load(), "reply_dropped": true}, nil)
	case result.reply != nil:
		err = r.ack(ctx, lease.path("ack"), fields{"attempt": lease.attempt.Load(), "reply": result.reply}, nil)
	default:
		err = r.ackInBatch(ctx, lease)
	}

	if err != nil {
		slog.WarnContext(ctx, "the hub did not take the result; the message may arrive again",
			"message_id", lease.messageID, "error", err)
	}
}

// release returns a message whose handler has not begun, without using up a retry.
func (r reporter) release(ctx context.Context, lease *lease) {
	err := r.client.Call(ctx, http.MethodPost, lease.path("release"), fields{"attempt": lease.attempt.Load()}, nil)
	if err != nil {
		slog.WarnContext(ctx, "cannot release the message; its lease will expire", "message_id", lease.messageID, "error", err)
	}
}

func (r reporter) nack(ctx context.Context, lease *lease, failed *failure) error {
	body := fields{
		"attempt":       lease.attempt.Load(),
		"reject":        failed.kind == kindRejected,
		"reason":        failed.storableReason(),
		"delay_seconds": failed.delaySeconds,
		"snooze":        failed.snooze,
	}
	call, err := newCall(http.MethodPost, lease.path("nack"), body)
	if err != nil {
		return err
	}

	call.header = failed.header()
	return r.client.do(ctx, call, nil)
}

// ack outlasts an outage, because the work is done.
func (r reporter) ack(ctx context.Context, path string, body fields, response any) error {
	for {
		err := r.client.Call(ctx, http.MethodPost, path, body, response)
		if err == nil || ctx.Err() != nil || (isRefusal(err) && !r.client.awaitsRenewal(err)) {
			return err
		}

		slog.WarnContext(ctx, "cannot ack; retrying", "error", err)
		sleep(ctx, leaseRetryPause)
	}
}

func (r reporter) ackInBatch(ctx context.Context, lease *lease) error {
	done := make(chan error, 1)
	r.acks <- pendingAck{lease, done}

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// sendBatches sends an ack at once, or with all that have gathered while the previous batch was in flight.
func (r reporter) sendBatches(ctx context.Context) {
	for {
		select {
		case first := <-r.acks:
			batch := []pendingAck{first}
			for range len(r.acks) {
				batch = append(batch, <-r.acks)
			}
			r.sendBatch(ctx, batch)
		case <-ctx.Done():
			return
		}
	}
}

func (r reporter) sendBatch(ctx context.Context, batch []pendingAck) {
	ids, attempts := make([]string, len(batch)), make([]int64, len(batch))
	for i, ack := range batch {
		ids[i], attempts[i] = ack.lease.messageID, ack.lease.attempt.Load()
	}

	var response struct {
		Results []struct{ Code, Detail string }
	}
	err := r.ack(ctx, "/messages/ack", fields{"ids": ids, "attempts": attempts}, &response)
	if err == nil && len(response.Results) != len(batch) {
		err = fmt.Errorf("the response has %d results for %d acks", len(response.Results), len(batch))
	}

	for i, ack := range batch {
		if err == nil && response.Results[i].Code != "" {
			ack.done <- &Problem{Code: response.Results[i].Code, Detail: response.Results[i].Detail}
		} else {
			ack.done <- err
		}
	}
}
