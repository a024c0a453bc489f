package messagehub

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// After an outage, the hub waits only ten seconds for an extension or an ack.
const leaseRetryPause = time.Second

type lease struct {
	messageID string
	attempt   atomic.Int64 // rises if the consumer receives the message again while its handler runs
	loss      leaseLoss
	sagaWaits chan struct{} // closed if the message's saga waits only for this attempt, to compensate
}

// A leaseTable has the leases of the messages that wait or run in a consumer.
type leaseTable struct {
	mu   sync.Mutex
	held map[string]*lease // by message id
}

// track returns the lease of a message. If the consumer still holds that under an expired lease, it gets the new one.
func (t *leaseTable) track(message Envelope) (held *lease, isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	held, isKnown := t.held[message.ID]
	if !isKnown {
		held = &lease{messageID: message.ID, sagaWaits: make(chan struct{})}
		t.held[message.ID] = held
	}

	held.attempt.Store(int64(message.Attempt))
	held.loss.set(false)
	return held, !isKnown
}

func (t *leaseTable) forget(held *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.held, held.messageID)
}

func extendInterval(lease time.Duration) time.Duration {
	return lease / 3
}

// keep extends the lease now, and again until ctx ends. After a loss, it waits for the message to come back to this
// consumer.
func (l *lease) keep(ctx context.Context, client *Client, duration time.Duration) {
	interval := extendInterval(duration)
	var refusedAttempt int64
	noteSagaCause := sync.OnceFunc(func() {
		slog.WarnContext(ctx, "the saga is to compensate, and waits for the handler to end", "message_id", l.messageID)
		close(l.sagaWaits)
	})

	for pause := interval; ctx.Err() == nil; sleep(ctx, pause) {
		if l.loss.isLost() {
			continue
		}

		attempt := l.attempt.Load()
		extendCtx, cancel := context.WithTimeout(ctx, 2*interval)
		body := fields{"attempt": attempt, "seconds": seconds(duration)}
		var extended struct {
			SagaCause string `json:"saga_cause"`
		}
		err := client.Call(extendCtx, http.MethodPost, "/messages/"+l.messageID+"/extend", body, &extended)
		cancel()

		if extended.SagaCause != "" {
			noteSagaCause()
		}
		if err == nil || ctx.Err() != nil {
			pause = interval
			continue
		}

		slog.WarnContext(ctx, "cannot extend the lease; the message may arrive again", "message_id", l.messageID, "error", err)
		pause = min(interval, leaseRetryPause)

		if isTakenOrEnded(problemIn(err)) {
			// Only the second refusal counts: the new lease may be on its way to this consumer.
			if refusedAttempt == l.attempt.Load() {
				l.loss.set(true)
				refusedAttempt = 0
			} else {
				refusedAttempt = attempt
			}
		}
	}
}

// isTakenOrEnded is false for a message that waits for its next attempt, because a late ack still delivers that.
func isTakenOrEnded(problem Problem) bool {
	status := problem.MessageStatus
	return problem.Code == codeMessageConflict && status != "" && status != "pending" && status != "retrying"
}
