package messagehub

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// An Outbox without a transaction panics if a row gets as far as the database.
var noDatabase Outbox

func TestASagaThatNoHubAcceptsIsRefusedBeforeTheCommit(t *testing.T) {
	message := &StepMessage{Type: "t"}
	pay := Step{Name: "pay", Target: "payments", Action: message}
	pivot := Step{Name: "ship", Target: "courier", Action: message, Pivot: true}
	with := func(step Step, change func(*Step)) []Step {
		change(&step)
		return []Step{step}
	}

	for text, saga := range map[string]Saga{
		"1 to 20 steps":          {},
		"the same name":          {Steps: []Step{pay, pay}},
		"its name must match":    {Steps: with(pay, func(s *Step) { s.Name = "Pay" })},
		"an Action or a Wait":    {Steps: []Step{{Name: "pay"}}},
		"needs an Action":        {Steps: []Step{{Name: "pay", Wait: time.Hour, Compensation: message}}},
		"needs a Target":         {Steps: with(pay, func(s *Step) { s.Target = "" })},
		"90 days":                {Steps: with(pay, func(s *Step) { s.Wait = maxStepWait + time.Second })},
		"at most one pivot":      {Steps: append(with(pay, func(s *Step) { s.Pivot = true }), pivot)},
		"Pivot and NotPivot":     {Steps: with(pivot, func(s *Step) { s.NotPivot = true })},
		"have no Compensation":   {Steps: with(pivot, func(s *Step) { s.Compensation = message })},
		"and no Wait":            {Steps: []Step{pivot, {Name: "approve", Wait: time.Hour}}},
		"message_type must be":   {Steps: with(pay, func(s *Step) { s.Action = &StepMessage{} })},
		"options of its action":  {Steps: with(pay, func(s *Step) { s.Action = &StepMessage{Options: []Option{WithTTL(1)}} })},
		"key must be":            {Steps: []Step{pay}, Key: strings.Repeat("k", 129)},
		"timeout_seconds must":   {Steps: []Step{pay}, Timeout: 8 * 24 * time.Hour},
		"OnEnd: message_type":    {Steps: []Step{pay}, EndContext: 7},
		"64 KiB":                 {Steps: []Step{pay}, OnEnd: "t", EndContext: strings.Repeat("x", maxSagaBytes)},
		"unsupported type: func": {Steps: []Step{pay}, OnEnd: "t", EndContext: func() {}},
	} {
		wantText(t, noDatabase.StartSaga(t.Context(), saga), text)
	}

	wantText(t, noDatabase.StartSaga(t.Context(), Saga{Steps: []Step{pay}}, WithPriority(1)), "the only options")
}

func TestSeveralActionsAfterTheLastCompensationOrWaitMustSayWhichIsThePivot(t *testing.T) {
	message := &StepMessage{Type: "t"}
	kinds := map[rune]Step{
		'a': {}, 'c': {Compensation: message}, 'w': {Wait: time.Hour}, 'p': {Pivot: true}, 'n': {NotPivot: true},
	}

	for shape, isAmbiguous := range map[string]bool{
		"caa": true, "cna": true, "cwaa": true, "waa": false, "ca": false, "cawa": false, "capa": false, "cnn": false,
	} {
		var steps []Step
		for i, kind := range shape {
			step := kinds[kind]
			step.Name, step.Target, step.Action = fmt.Sprint(i), "shop", message
			steps = append(steps, step)
		}

		bodies, err := stepsBody(steps)
		if isAmbiguous {
			wantText(t, err, "the pivot is ambiguous")
			continue
		}
		wantError(t, err, nil)
		for i, kind := range shape {
			wantEqual(t, shape, bodies[i]["pivot"], map[rune]any{'p': true, 'n': false}[kind])
		}
	}
}

func TestASignalOrAbortThatCannotWorkIsRefusedBeforeTheCommit(t *testing.T) {
	ctx, byKey := t.Context(), SagaRef{Key: "order-7"}
	deep := json.RawMessage(strings.Repeat("[", 129) + strings.Repeat("]", 129))

	for text, err := range map[string]error{
		"an ID or a Key":      noDatabase.SignalSaga(ctx, SagaRef{}, "pay", nil),
		"must be a UUID":      noDatabase.SignalSaga(ctx, SagaRef{ID: "7"}, "pay", nil),
		"the step must match": noDatabase.SignalSaga(ctx, byKey, "", nil),
		"4096 bytes":          noDatabase.SignalSaga(ctx, byKey, "pay", strings.Repeat("x", 4095)),
		"128 levels":          noDatabase.SignalSaga(ctx, byKey, "pay", deep),
		"use RejectSaga":      noDatabase.SignalSaga(ctx, byKey, "pay", Reject("declined")),
		"reject must be":      noDatabase.RejectSaga(ctx, byKey, "pay", ""),
		"takes no Sender":     noDatabase.AbortSaga(ctx, SagaRef{Key: "order-7", Sender: "shop"}),
	} {
		wantText(t, err, text)
	}
}

func TestASuccessWithoutTheHubsIDsIsAnUnknownOutcome(t *testing.T) {
	client := newClient(t, Config{}, newNode(t, respond(200, `{"ok": true}`)))

	_, err := client.SignalSaga(t.Context(), SagaRef{Key: "order-7"}, "pay", nil)
	wantUnknownOutcome(t, err)

	_, err = client.SendBatch(t.Context(), []BatchMessage{{Target: "mail", Type: "t"}})
	wantUnknownOutcome(t, err)
}

func TestFindSagasReadsEveryPage(t *testing.T) {
	node := newNode(t,
		respond(200, `{"items": [{"id": "a"}], "next_cursor": "next"}`),
		func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"items": [{"id": %q}], "next_cursor": null}`, r.URL.Query().Get("cursor"))
		})

	sagas, err := newClient(t, Config{}, node).FindSagas(t.Context(), "order-7")

	wantError(t, err, nil)
	wantEqual(t, "sagas", len(sagas), 2)
	wantEqual(t, "cursor", sagas[1].ID, "next")
}

func TestAHiddenSagaHasEndedOnlyIfTheHubSaysSo(t *testing.T) {
	for field, want := range map[string]bool{`"saga_open": false`: true, `"saga_open": true`: false, `"other": 1`: false} {
		client := newClient(t, Config{}, newNode(t, respond(404, `{"code": "HUB-1701", `+field+`}`)))

		hasEnded, err := client.hasSagaEnded(t.Context(), "7")

		wantError(t, err, nil)
		wantEqual(t, field, hasEnded, want)
	}
}

func TestADurationWithoutItsUnitIsRefusedWithTheCause(t *testing.T) {
	for text, saga := range map[string]Saga{
		"Wait must be at least a second, but is 60ns":  {Steps: []Step{{Name: "pay", Wait: 60}}},
		"Wait must be at least a second, but is -1s":   {Steps: []Step{{Name: "pay", Wait: -time.Second}}},
		"saga must be at least a second, but is 300ns": {Steps: []Step{{Name: "pay", Wait: time.Second}}, Timeout: 300},
	} {
		err := noDatabase.StartSaga(t.Context(), saga)
		wantText(t, err, text)
		wantText(t, err, "time.Second")
	}

	_, _, err := Saga{Steps: []Step{{Name: "pay", Wait: time.Second}}, Timeout: time.Second}.body(t.Context(), nil)
	wantError(t, err, nil)
}

func TestAReferenceThatCanNameNoSagaHasAnErrorOfItsOwn(t *testing.T) {
	client := newClient(t, Config{}, newNode(t, respond(200, `{}`)))

	for _, saga := range []SagaRef{{}, {ID: "order-7"}, {Key: "order\n7"}} {
		wantError(t, noDatabase.SignalSaga(t.Context(), saga, "pay", nil), ErrInvalidSagaRef)

		_, err := client.SignalSaga(t.Context(), saga, "pay", nil)
		wantError(t, err, ErrInvalidSagaRef)
	}
}
