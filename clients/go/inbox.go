package messagehub

import (
	"encoding/json"
	"sync"
)

const (
	inboxCapacity = 10_000
	inboxMaxBytes = 8 << 20
)

// An inbox knows what to answer to a repeat of a running or recently handled message.
type inbox struct {
	mu        sync.Mutex
	outcomes  map[string]outcome
	handled   []string // ids and idempotency keys, oldest first
	withReply []string // those of them whose reply is kept
	bytes     int
}

// begin marks a message as running, unless it is a repeat.
func (i *inbox) begin(id string) (earlier outcome, isRepeat bool) {
	i.mu.Lock()
	defer i.mu.Unlock()

	if earlier, ok := i.outcomes[id]; ok {
		return earlier, true
	}

	if i.outcomes == nil {
		i.outcomes = map[string]outcome{}
	}
	i.outcomes[id] = outcome{failure: &failure{kind: kindRetry, reason: "an earlier attempt is still running"}}
	return outcome{}, false
}

// end remembers a success, and forgets a failure.
func (i *inbox) end(id string, result outcome) {
	i.mu.Lock()
	defer i.mu.Unlock()

	if result.failure != nil {
		delete(i.outcomes, id)
		return
	}
	i.add(id, result)
}

// remember keeps the first success under the idempotency key of its message.
func (i *inbox) remember(key string, result outcome) {
	i.mu.Lock()
	defer i.mu.Unlock()

	if _, isKnown := i.outcomes[key]; !isKnown && result.failure == nil {
		i.add(key, result)
	}
}

// recall returns the JSON that a record would have of the reply.
func (i *inbox) recall(key string) (reply json.RawMessage, isHandled bool) {
	i.mu.Lock()
	defer i.mu.Unlock()

	earlier, isKnown := i.outcomes[key]
	if earlier.replyDropped {
		return json.RawMessage(droppedReply), true
	}
	return earlier.reply, isKnown && earlier.failure == nil
}

func (i *inbox) add(id string, result outcome) {
	i.outcomes[id] = result
	i.handled = append(i.handled, id)
	if result.reply != nil {
		i.withReply = append(i.withReply, id)
		i.bytes += len(result.reply)
	}

	if len(i.handled) > inboxCapacity {
		i.forgetOldest()
	}
	for i.bytes > inboxMaxBytes {
		i.dropOldestReply()
	}
}

func (i *inbox) forgetOldest() {
	id := i.handled[0]
	if i.outcomes[id].reply != nil {
		i.dropOldestReply()
	}

	i.handled = i.handled[1:]
	delete(i.outcomes, id)
}

func (i *inbox) dropOldestReply() {
	id := i.withReply[0]
	i.withReply = i.withReply[1:]
	i.bytes -= len(i.outcomes[id].reply)
	i.outcomes[id] = outcome{replyDropped: true}
}
