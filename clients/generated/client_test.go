// Runs the generated client against an empty hub.
package openapi

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"testing"
)

var (
	ctx = context.WithValue(context.Background(), ContextAccessToken, os.Getenv("MESSAGE_HUB_TOKEN"))
	hub = connect()
)

func TestContentKeepsItsDigits(t *testing.T) {
	const number = "9007199254740993"
	input := message(pullService("digits"))
	input.Content = json.RawMessage(number)
	input.Metadata = map[string]json.RawMessage{"order": input.Content}
	sent := must(hub.MessagesAPI.SendMessage(ctx).MessageInput(input).Execute())
	expect(t, MESSAGESTATUS_PENDING, sent.GetStatus())

	var wait ReceiveInput
	wait.SetWaitSeconds(20)
	received := must(hub.ConsumersAPI.ReceiveMessages(ctx, "digits").ReceiveInput(wait).Execute()).Messages[0]
	expect(t, number, string(received.Content))
	expect(t, number, string(received.Metadata["order"]))

	expect(t, MESSAGESTATUS_DELIVERED, must(hub.ConsumersAPI.AckMessage(ctx, sent.Id).Execute()).GetStatus())
}

func TestARuleForSendersLeavesSubscribersAlone(t *testing.T) {
	must(hub.TopicsAPI.CreateTopic(ctx, "orders").Execute())
	put := hub.AccessAPI.PutTopicAccess(ctx, "orders")

	rule := AccessRule{Senders: []AllowedSender{{Service: "shop"}}}
	expect(t, nil, must(put.AccessRule(rule).Execute()).Subscribers)

	rule.Subscribers = []string{}
	expect(t, []string{}, must(put.AccessRule(rule).Execute()).Subscribers)
}

func TestAPatchChangesOnlyWhatItNamesAndNilGivesASettingBack(t *testing.T) {
	patch := hub.ServicesAPI.PatchService(ctx, pullService("patched"))
	owned := func(retry RetryInput) []string {
		var settings ServiceSettingsInput
		settings.SetRetry(retry)
		service := must(patch.ServiceSettingsInput(settings).Execute()).Service
		return slices.Sorted(maps.Keys(service.GetOwners()))
	}

	var first, second RetryInput
	first.SetBaseMs(5)
	first.SetMaxRetries(3)
	expect(t, []string{"delivery.mode", "retry.base_ms", "retry.max_retries"}, owned(first))

	second.SetMaxRetriesNil()
	expect(t, []string{"delivery.mode", "retry.base_ms"}, owned(second))
}

func TestATransactionBeginsAndCommits(t *testing.T) {
	begun := must(hub.TransactionsAPI.BeginTransaction(ctx).Execute())
	expect(t, TRANSACTIONSTATUS_ACTIVE, begun.GetStatus())

	must(hub.TransactionsAPI.RenewTransaction(ctx, begun.Id).Execute())
	decided := must(hub.TransactionsAPI.CommitTransaction(ctx, begun.Id).Execute())
	expect(t, TRANSACTIONOUTCOME_COMMITTED, decided.GetOutcome())
}

func TestAJobStartsOrIsPreviewed(t *testing.T) {
	job := JobInput{Action: JOBACTION_CANCEL}
	job.Filter.SetService(pullService("job"))
	job.SetReason("test")
	start := hub.MessagesAPI.StartMessageJob(ctx)
	expect(t, JOBACTION_CANCEL, must(start.JobInput(job).Execute()).GetAction())

	job.SetDryRun(true)
	expect(t, true, must(start.JobInput(job).Execute()).HasCutoff())
}

func TestARefusedItemOfABatchIsAProblem(t *testing.T) {
	batch := BatchInput{Messages: []MessageInput{message(pullService("batch")), message("nobody")}}
	_, response, err := hub.MessagesAPI.SendMessages(ctx).BatchInput(batch).Execute()
	expect(t, true, err != nil)
	expect(t, 422, response.StatusCode)

	results := must(hub.MessagesAPI.SendMessages(ctx).BatchInput(batch).Atomic(false).Execute()).Results

	expect(t, MESSAGESTATUS_PENDING, results[0].AcceptedView.GetStatus())
	expect(t, true, results[1].Problem != nil)
}

func TestLaterFieldsAndValuesAreRead(t *testing.T) {
	var later LeaseView
	expect(t, nil, json.Unmarshal([]byte(`{"id": "1", "status": "later", "later": 1}`), &later))
	expect(t, MESSAGESTATUS_UNKNOWN_DEFAULT_OPEN_API, later.GetStatus())
}

// Calls each read that takes no argument, or a name. The hub refuses some, such as for an id that is a name.
func TestNoSuccessfulReadIsAnError(t *testing.T) {
	must(hub.MessagesAPI.SendMessage(ctx).MessageInput(message(pullService("reads"))).Execute())
	arguments := []reflect.Value{reflect.ValueOf(ctx), reflect.ValueOf("reads")}
	isRead := regexp.MustCompile(`^(Get|List|Watch)\w+ func\(context.Context(, string)?\)`)
	successes := 0

	for _, field := range reflect.VisibleFields(reflect.TypeOf(*hub)) {
		api := reflect.ValueOf(*hub).FieldByIndex(field.Index)
		for i := 0; field.IsExported() && i < api.NumMethod(); i++ {
			name, method := api.Type().Method(i).Name, api.Method(i)
			if !isRead.MatchString(name + " " + method.Type().String()) {
				continue
			}

			results := method.Call(arguments[:method.Type().NumIn()])[0].MethodByName("Execute").Call(nil)
			if response := results[1].Interface().(*http.Response); response != nil && response.StatusCode == http.StatusOK {
				successes++
				t.Run(name, func(t *testing.T) { expect(t, nil, results[2].Interface()) })
			}
		}
	}

	if successes < 25 {
		t.Fatalf("only %d reads succeeded", successes)
	}
}

func connect() *APIClient {
	config := NewConfiguration()
	config.Servers = ServerConfigurations{{URL: os.Getenv("MESSAGE_HUB_URL")}}
	return NewAPIClient(config)
}

func pullService(name string) string {
	var delivery DeliveryInput
	delivery.SetMode(DELIVERYMODE_PULL)
	input := RegistrationInput{Name: name}
	input.SetDelivery(delivery)
	must(hub.ServicesAPI.RegisterService(ctx).RegistrationInput(input).Execute())
	return name
}

func message(target string) MessageInput {
	input := MessageInput{MessageType: "test", Content: json.RawMessage("1")}
	input.SetSenderService("shop")
	input.SetTargetService(target)
	return input
}

func must[T any](value T, response *http.Response, err error) T {
	if err != nil {
		panic(fmt.Sprint(err, response))
	}
	return value
}

func expect[T any](t *testing.T, expected, actual T) {
	t.Helper()
	if !reflect.DeepEqual(expected, actual) {
		t.Fatalf("expected %#v, but got %#v", expected, actual)
	}
}
