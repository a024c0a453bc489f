package calls

import (
	"context"
	"errors"
	"testing"
	"time"

	"messagehub"
)

func approval(key string) messagehub.Saga {
	return messagehub.Saga{Key: key, Steps: []messagehub.Step{{Name: "approve", Wait: time.Hour}}}
}

func wantRefusal(t *testing.T, err error, code string) {
	t.Helper()
	var problem *messagehub.Problem
	if !errors.Is(err, messagehub.ErrNotAccepted) || !errors.As(err, &problem) || problem.Code != code {
		t.Fatalf("got the error %v, want %s", err, code)
	}
}

func wantEnd(t *testing.T, hub *messagehub.Client, id, status, cause string) messagehub.SagaState {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	saga, err := hub.WaitForSaga(ctx, id)
	check(t, err)
	if saga.Status != status || saga.Cause != cause {
		t.Fatalf("the saga is %+v, want %s %s", saga, status, cause)
	}
	return saga
}

func TestALaterStepGetsTheValueOfTheFirstSignal(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	receiver, err := messagehub.NewReceiver(messagehub.ReceiverConfig{})
	check(t, err)
	messagehub.HandleRequest(receiver, "ship", func(_ context.Context, message messagehub.Message[int]) (any, error) {
		return []any{message.Content, message.Metadata["region"], message.Saga.Signals["approve"]}, nil
	})
	hub, name := consumer(t, receiver)

	saga := approval("order-7")
	options := []messagehub.Option{messagehub.WithMetadata(map[string]any{"region": "eu"}), messagehub.WithPriority(9)}
	ship := &messagehub.StepMessage{Type: "ship", Content: 7, Options: options}
	saga.Steps = append(saga.Steps, messagehub.Step{Name: "ship", Target: name, Action: ship, Pivot: true})
	id, err := hub.StartSaga(ctx, saga)
	check(t, err)

	other, _ := pullService(t, nil)
	_, err = other.SignalSaga(ctx, messagehub.SagaRef{Key: "order-7", Sender: name}, "approve", "ada")
	check(t, err)
	_, err = hub.SignalSaga(ctx, messagehub.SagaRef{ID: id}, "approve", "bo")
	wantRefusal(t, err, "HUB-1706")

	if reply := string(wantEnd(t, hub, id, "completed", "").Steps[1].Reply); reply != `[7,"eu","ada"]` {
		t.Errorf("the reply is %s", reply)
	}
	_, err = hub.AbortSaga(ctx, messagehub.SagaRef{ID: id})
	wantRefusal(t, err, "HUB-1702")
}

func TestAKeyStartsAnotherSagaOnlyAfterAnAbortOrARejection(t *testing.T) {
	t.Parallel()
	ctx, byKey := t.Context(), messagehub.SagaRef{Key: "order 7&é"}
	hub, _ := pullService(t, nil)

	first, err := hub.StartSaga(ctx, approval(byKey.Key))
	check(t, err)
	_, err = hub.StartSaga(ctx, approval(byKey.Key))
	wantRefusal(t, err, "HUB-1704")

	_, err = hub.AbortSaga(ctx, byKey)
	check(t, err)
	wantEnd(t, hub, first, "compensated", "aborted")
	_, err = hub.SignalSaga(ctx, byKey, "approve", nil)
	wantRefusal(t, err, "HUB-1705")

	second, err := hub.StartSaga(ctx, approval(byKey.Key))
	check(t, err)
	_, err = hub.RejectSaga(ctx, byKey, "approve", "too expensive")
	check(t, err)
	wantEnd(t, hub, second, "compensated", "rejected")

	found, err := hub.FindSagas(ctx, byKey.Key)
	check(t, err)
	if len(found) != 2 || found[0].ID != second || found[1].ID != first {
		t.Errorf("found %+v", found)
	}
}

func TestAWaitThatEndsEarlyDoesNotSayThatTheSagaWasNotAccepted(t *testing.T) {
	t.Parallel()
	hub, _ := pullService(t, nil)
	id, err := hub.StartSaga(t.Context(), approval(""))
	check(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err = hub.WaitForSaga(ctx, id)

	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, messagehub.ErrNotAccepted) {
		t.Errorf("got the error %v", err)
	}
}
