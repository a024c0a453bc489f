package messagehub

import (
	"log"
	"math"
	"os"
	"strings"
	"testing"
)

func TestARefusedResultIsLoggedUnlessItsLeaseHadEndedAnyway(t *testing.T) {
	var output strings.Builder
	log.SetOutput(&output)
	defer log.SetOutput(os.Stderr)

	for _, test := range []struct {
		action, response string
		isLogged         bool
	}{
		{actionAck, `{"status": "delivered"}`, false},
		{actionAck, `{"status": 409, "code": "HUB-1203"}`, true},
		{actionNack, `{"status": 409, "code": "HUB-1203"}`, false},
		{actionRelease, `{"status": 409, "code": "HUB-1203"}`, false},
		{actionNack, `{"status": 422, "code": "HUB-1001"}`, true},
	} {
		var response batchResult
		wantError(t, decodeJSON([]byte(test.response), &response), nil)
		output.Reset()

		report{MessageID: "m7", Action: test.action}.noteResponse(t.Context(), response)

		wantEqual(t, test.action+test.response, strings.Contains(output.String(), "message_id=m7"), test.isLogged)
	}
}

func TestTheLargestNackFitsItsSize(t *testing.T) {
	held := &lease{messageID: strings.Repeat("f", 36)}
	held.attempt.Store(math.MaxUint32)
	failed := (&RetryError{Reason: strings.Repeat("\x01", 5000), Delay: maxRetryDelay, Snooze: true}).failure()
	failed.kind, failed.unreadable = kindRejected, "content"
	nack := reportOutcome(held, outcome{failure: failed})

	encoded, err := encodeJSON(nack)

	wantError(t, err, nil)
	wantEqual(t, "it fits", len(encoded) < nack.maxSize(), true)
}

func TestAReplyThatNoCallCouldCarryIsDropped(t *testing.T) {
	var reply any
	for range 10_001 {
		reply = []any{reply}
	}

	wantEqual(t, "dropped", succeeded(t.Context(), Envelope{}, reply).replyDropped, true)
}
