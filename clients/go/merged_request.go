package messagehub

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
)

// A mergedMessage is the part that one send has in a merged request.
type mergedMessage struct {
	body    []byte
	context []byte // what a request of its own would have in its headers
}

func newMergedMessage(send call, from inherited) (mergedMessage, error) {
	context, err := encodeJSON(struct {
		Key           string `json:"idempotency_key"`
		Traceparent   string `json:"traceparent,omitempty"`
		Tracestate    string `json:"tracestate,omitempty"`
		CorrelationID string `json:"correlation_id,omitempty"`
	}{escapeKey(send.key), dropIfBroken(from.traceparent), dropIfBroken(from.tracestate), from.correlationID})
	return mergedMessage{send.body, context}, err
}

func (m mergedMessage) size() int {
	return len(m.body) + len(m.context) + len(",,")
}

// newMergedCall has no key of its own. It keeps the bytes of each message, so a send that is repeated alone is
// still a repeat.
func newMergedCall(messages []mergedMessage) call {
	bodies, contexts := make([][]byte, len(messages)), make([][]byte, len(messages))
	for i, message := range messages {
		bodies[i], contexts[i] = message.body, message.context
	}

	comma := []byte(",")
	body := fmt.Appendf(nil, `{"messages":[%s],"contexts":[%s]}`, bytes.Join(bodies, comma), bytes.Join(contexts, comma))
	return call{method: http.MethodPost, path: "/messages/batch?independent=true", body: body}
}

// splitResults returns one result for each of the messages of a merged request.
func splitResults(node string, body []byte, messages int) ([]json.RawMessage, *callFailure) {
	var response struct{ Results []json.RawMessage }
	if json.Unmarshal(body, &response) != nil || len(response.Results) != messages {
		return nil, &callFailure{cause: notFromHub(node, http.StatusOK), unknown: true}
	}
	return response.Results, nil
}

// readResult treats the result of a message like the response to a request of its own.
func readResult(node string, result json.RawMessage) (*success, *callFailure) {
	var item struct {
		batchResult
		Replayed bool `json:"replayed"`
	}
	if json.Unmarshal(result, &item) != nil {
		return nil, &callFailure{cause: notFromHub(node, http.StatusOK), unknown: true}
	}

	if item.Code != "" {
		return nil, readFailure(node, item.problem().Status, nil, result)
	}
	return &success{result, item.Replayed}, nil
}
