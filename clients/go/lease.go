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

func (l *lease) path(action string) string {
	return "/messages/" + l.messageID + "/" + action
}

// keep extends the lease until ctx ends. After a loss, it waits for the message to come back to this consumer.
func (l *lease) keep(ctx context.Context, client *Client, duration time.Duration) {
	interval := duration / 3
	var refusedAttempt int64
	noteSagaCause := sync.OnceFunc(func() {
		slog.WarnContext(ctx, "the saga is to compensate, and waits for the handler to end", "message_id", l.messageID)
		close(l.sagaWaits)
	})

	for pause := interval; sleep(ctx, pause); {
		if l.loss.isLost() {
			continue
		}

		attempt := l.attempt.Load()
		extendCtx, cancel := context.WithTimeout(ctx, 2*interval)
		body := fields{"attempt": attempt, "seconds": seconds(duration)}
		var extended struct {
			SagaCause string `json:"saga_cause"`
		}
		err := client.Call(extendCtx, http.MethodPost, l.path("extend"), body, &extended)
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
