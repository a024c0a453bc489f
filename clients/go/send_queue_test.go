package messagehub

import "testing"

// busyQueue has as many requests in flight to the zero endpoint as it allows.
func busyQueue(t *testing.T) *sendQueue {
	queue := &newMerger(nil).queue
	for range 4 {
		hasBegun, err := queue.add(&pendingSend{})
		wantError(t, err, nil)
		wantEqual(t, "has begun", hasBegun, true)
	}
	return queue
}

func enqueue(t *testing.T, queue *sendQueue, count, bytes int) (last *pendingSend) {
	t.Helper()
	body := make([]byte, bytes)
	for range count {
		last = &pendingSend{message: mergedMessage{body: body}}
		if hasBegun, err := queue.add(last); hasBegun || err != nil {
			t.Fatalf("the send is not queued: %v", err)
		}
	}
	return last
}

func TestAMergedRequestHasAtMost500MessagesAnd512KiB(t *testing.T) {
	for _, test := range []struct{ sends, bytes, first int }{{501, 10, 500}, {6, 100 << 10, 5}} {
		queue := busyQueue(t)
		last := enqueue(t, queue, test.sends, test.bytes)

		wantEqual(t, "sends of the first request", len(queue.next(endpoint{})), test.first)
		wantEqual(t, "send of the second request", queue.next(endpoint{})[0], last)
	}
}

func TestBusyRequestsHoldUpNoOtherNodeOrToken(t *testing.T) {
	queue := busyQueue(t)

	for _, to := range []endpoint{{node: "other"}, {token: "other"}} {
		hasBegun, _ := queue.add(&pendingSend{to: to})
		wantEqual(t, "has begun", hasBegun, true)
	}
}

func TestAFullQueueRefusesASendUntilAnotherLeaves(t *testing.T) {
	for _, test := range []struct{ sends, bytes int }{{100_000, 10}, {511, 1 << 20}} {
		queue := busyQueue(t)
		last := enqueue(t, queue, test.sends, test.bytes)

		_, err := queue.add(&pendingSend{message: last.message})
		wantError(t, err, errSendQueueFull)

		queue.remove(last)
		enqueue(t, queue, 1, test.bytes)
	}
}

func TestAnEndpointIsForgottenWithItsLastRequest(t *testing.T) {
	queue := busyQueue(t)
	enqueue(t, queue, 1, 10)

	for range 5 {
		wantEqual(t, "endpoints", len(queue.endpoints), 1)
		queue.next(endpoint{})
	}

	wantEqual(t, "endpoints", len(queue.endpoints), 0)
}
