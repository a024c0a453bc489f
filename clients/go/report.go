package messagehub

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
)

const (
	actionAck     = "ack"
	actionNack    = "nack"
	actionRelease = "release" // returns a message whose handler has not begun, without using up a retry
)

// A report is a result for the hub, which ends a lease.
type report struct {
	MessageID string `json:"id"`
	Attempt   int64  `json:"attempt"`
	Action    string `json:"action"`

	// For an ack.
	Reply        json.RawMessage `json:"reply,omitempty"`
	ReplyDropped bool            `json:"reply_dropped,omitempty"`

	// For a nack.
	DelaySeconds *int   `json:"delay_seconds,omitempty"`
	Reject       bool   `json:"reject,omitempty"`
	Snooze       bool   `json:"snooze,omitempty"`
	Reason       string `json:"reason,omitempty"`
	Unreadable   string `json:"unreadable,omitempty"`
}

func newReport(held *lease, action string) report {
	return report{MessageID: held.messageID, Attempt: held.attempt.Load(), Action: action}
}

// reportOutcome returns an ack or a nack.
func reportOutcome(held *lease, result outcome) report {
	failed := result.failure
	if failed == nil {
		ack := newReport(held, actionAck)
		ack.Reply, ack.ReplyDropped = result.reply, result.replyDropped
		return ack
	}

	nack := newReport(held, actionNack)
	nack.DelaySeconds, nack.Snooze = failed.delaySeconds, failed.snooze
	nack.Reject, nack.Unreadable = failed.kind == kindRejected, failed.unreadable
	nack.Reason = failed.storableReason()
	return nack
}

// maxSize is an upper bound on the bytes of the report as JSON.
func (r report) maxSize() int {
	const otherFields = 200
	return otherFields + len(r.Reply) + len(r.Reason)*len(`\u0000`)
}

// noteResponse warns if the hub has refused the result. A lease that has ended needs no nack and no release.
func (r report) noteResponse(ctx context.Context, response batchResult) {
	if response.Code == "" {
		return
	}
	if problem := response.problem(); r.Action == actionAck || problem.Status != http.StatusConflict {
		r.warnDropped(ctx, &problem)
	}
}

func (r report) warnDropped(ctx context.Context, cause error) {
	slog.WarnContext(ctx, "the hub did not take the result; the message may arrive again",
		"message_id", r.MessageID, "action", r.Action, "error", cause)
}
