package calls

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"messagehub"
)

// typesFor waits until a service has so many messages, and returns their types.
func typesFor(t *testing.T, hub *messagehub.Client, name string, count int) []string {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		var page struct{ Items []messagehub.Envelope }
		check(t, hub.Call(t.Context(), "GET", "/messages?target_service="+name, nil, &page))

		if len(page.Items) >= count {
			var types []string
			for _, message := range page.Items {
				types = append(types, message.Type)
			}
			return slices.Sorted(slices.Values(types))
		}
	}
	t.Fatal("timed out")
	return nil
}

func TestASubscriberGetsTheEarlierPublicationsOfABatchThatMatchItsFilters(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	hub, name := pullService(t, nil)
	topic := name + ".events"
	check(t, hub.CreateTopic(ctx, topic))

	in := func(region string) []messagehub.Option {
		return []messagehub.Option{messagehub.WithMetadata(map[string]any{"region": region})}
	}
	ids, err := hub.SendBatch(ctx, []messagehub.BatchMessage{
		{Topic: topic, Type: "user.created", Options: in("eu")},
		{Topic: topic, Type: "order.paid", Options: in("us")},
		{Topic: topic, Type: "order.placed", Options: in("eu")},
		{Target: name, Type: "direct"},
	})
	check(t, err)

	for i, id := range ids[:3] {
		var stored struct {
			Type   string `json:"message_type"`
			Status string
		}
		check(t, hub.Call(ctx, "GET", "/messages/"+id+"?wait=60", nil, &stored))
		if stored.Status != "delivered" || (stored.Type == "order.paid") != (i == 1) {
			t.Fatalf("message %d is %+v", i, stored)
		}
	}

	check(t, hub.Subscribe(ctx, topic, messagehub.Subscription{
		MessageTypes: []string{"order.*"},
		Metadata:     map[string][]string{"region": {"eu"}},
		Since:        time.Now().Add(-time.Hour),
	}))

	if types := typesFor(t, hub, name, 2); !slices.Equal(types, []string{"direct", "order.placed"}) {
		t.Errorf("it has %q", types)
	}
}

func TestABatchWithOneFaultSendsNothingAndNamesThatMessage(t *testing.T) {
	t.Parallel()
	hub, name := pullService(t, map[string]any{"message_types": []string{"known"}})

	batch := []messagehub.BatchMessage{{Target: name, Type: "known"}, {Target: name, Type: "other"}}
	_, err := hub.SendBatch(t.Context(), batch)

	if !errors.Is(err, messagehub.ErrNotAccepted) || !strings.Contains(err.Error(), "message 1: HUB-") ||
		strings.Contains(err.Error(), "message 0") {
		t.Errorf("got the error %v", err)
	}
	if types := typesFor(t, hub, name, 0); len(types) > 0 {
		t.Errorf("it has %q", types)
	}
}
