package messagehub

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http/httptest"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
)

var testKey = []byte("a signing key of 25 bytes")

func succeed(context.Context, Message[any]) error { return nil }

// newReceiver handles the type "t".
func newReceiver[Content any](t *testing.T, handle func(context.Context, Message[Content]) error) *Receiver {
	receiver, err := NewReceiver(ReceiverConfig{Secrets: []string{base64.StdEncoding.EncodeToString(testKey)}})
	wantError(t, err, nil)
	Handle(receiver, "t", handle)
	return receiver
}

// push delivers a new message with these fields, signed as during a rotation.
func push(ctx context.Context, receiver *Receiver, jsonFields string) *httptest.ResponseRecorder {
	id, now := rand.Text(), fmt.Sprint(time.Now().Unix())
	body := fmt.Sprintf(`{"id": %q, %s}`, id, jsonFields)
	mac := hmac.New(sha256.New, testKey)
	mac.Write([]byte(id + "." + now + "." + body))

	request := httptest.NewRequestWithContext(ctx, "POST", "/messages", strings.NewReader(body))
	request.Header.Set("Webhook-Id", id)
	request.Header.Set("Webhook-Timestamp", now)
	request.Header.Set("Webhook-Signature", "v1,b3RoZXI= v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))

	response := httptest.NewRecorder()
	receiver.ServeHTTP(response, request)
	return response
}

const plainMessage = `"message_type": "t", "content": null`

func TestTheErrorOfAHandlerDecidesTheResponse(t *testing.T) {
	for name, test := range map[string]struct {
		err        error
		status     int
		retryAfter string
	}{
		"wrapped rejection":   {fmt.Errorf("order 7: %w", Reject("no")), 422, ""},
		"two rejections":      {errors.Join(Reject("no"), Reject("never")), 422, ""},
		"rejection and retry": {errors.Join(Reject("no"), Retry("later")), 409, ""},
		"rejection and error": {errors.Join(Reject("no"), errors.New("broken")), 500, ""},
		"short delay":         {RetryAfter(time.Millisecond, "later"), 429, "1"},
		"long delay":          {RetryAfter(100*time.Hour, "later"), 429, "43200"},
		"only this":           {RetryOnlyThisAfter(time.Minute, "later"), 423, "60"},
		"past delay":          {RetryAfter(-time.Hour, "later"), 409, ""},
	} {
		receiver := newReceiver(t, func(context.Context, Message[any]) error { return test.err })

		response := push(t.Context(), receiver, plainMessage)

		wantEqual(t, name, response.Code, test.status)
		wantEqual(t, name, response.Header().Get("Retry-After"), test.retryAfter)
	}
}

func TestAnErrorInThePlaceOfTheReplyIsNoSuccess(t *testing.T) {
	for status, reply := range map[int]any{422: Reject("no"), 500: context.DeadlineExceeded, 204: (*Problem)(nil)} {
		receiver := newReceiver(t, succeed)
		HandleRequest(receiver, "ask", func(context.Context, Message[any]) (any, error) { return reply, nil })

		wantEqual(t, "status", push(t.Context(), receiver, `"message_type": "ask", "content": null`).Code, status)
	}
}

func TestABugFailsTheAttemptWithItsPlaceButNotItsText(t *testing.T) {
	for name, fail := range map[string]func() error{
		"error":   func() error { return errors.New("password") },
		"panic":   func() error { panic("password") },
		"nil map": func() error { fields(nil)["password"] = 1; return nil },
		"Goexit":  func() error { runtime.Goexit(); return nil },
	} {
		receiver := newReceiver(t, func(context.Context, Message[any]) error { return fail() })

		response := push(t.Context(), receiver, plainMessage)

		wantEqual(t, name, response.Code, 500)
		wantText(t, response.Body, " at receiver_test.go:")
		wantEqual(t, name+" shows the text", strings.Contains(response.Body.String(), "password"), false)
	}
}

func TestAnUnreadableMessageIsReportedWithoutItsValues(t *testing.T) {
	type order struct {
		Count int8      `json:"count"`
		Due   time.Time `json:"due"`
	}
	receiver := newReceiver(t, func(context.Context, Message[order]) error { return nil })

	for _, test := range []struct {
		message      string
		status       int
		part, reason string
	}{
		{`"message_type": "t", "content": {"count": 4711}`, 422, "content", "count (expected int8)"},
		{`"message_type": "t", "content": {"due": "4711"}`, 422, "content", "the content is invalid"},
		{`"message_type": "t", "content": 4711, "saga": {}`, 409, "content", "the content is invalid"},
		{`"message_type": "new", "content": 4711`, 422, "type", "no handler for the type new"},
	} {
		response := push(t.Context(), receiver, test.message)

		wantEqual(t, test.message, response.Code, test.status)
		wantEqual(t, test.message, response.Header().Get("Hub-Unreadable"), test.part)
		wantText(t, response.Body, test.reason)
		wantEqual(t, "shows the value", strings.Contains(response.Body.String(), "4711"), false)
	}
}

func TestTheExactTypeWinsAndThenTheFirstPattern(t *testing.T) {
	receiver := newReceiver(t, succeed)
	for _, pattern := range []string{"order.*", "*", "order.placed"} {
		HandleRequest(receiver, pattern, func(context.Context, Message[any]) (string, error) { return pattern, nil })
	}

	for messageType, reply := range map[string]string{
		"order.placed": `"order.placed"`,
		"order.paid":   `"order.*"`,
		"orders":       `"*"`,
		"hub.test":     "",
	} {
		response := push(t.Context(), receiver, fmt.Sprintf(`"message_type": %q, "content": null`, messageType))
		wantEqual(t, messageType, response.Body.String(), reply)
	}
}

func TestASecondHandlerForATypePanics(t *testing.T) {
	defer func() { wantText(t, recover(), "has a handler already") }()
	Handle(newReceiver(t, succeed), "t", succeed)
}

func TestAHandlerFinishesAfterTheHubHasStoppedWaiting(t *testing.T) {
	ctx, disconnect := context.WithCancel(t.Context())
	receiver := newReceiver(t, func(ctx context.Context, _ Message[any]) error {
		disconnect()
		return ctx.Err()
	})

	wantEqual(t, "status", push(ctx, receiver, plainMessage).Code, 204)
}

func TestAReceiverWithoutASecretTakesNoPush(t *testing.T) {
	_, err := NewReceiver(ReceiverConfig{Secrets: []string{""}})
	wantText(t, err, "base64 of at least 24 bytes")

	wantEqual(t, "status", push(t.Context(), &Receiver{}, plainMessage).Code, 401)
}

func TestTheInboxDropsTheOldestRepliesAndThenTheOldestIDs(t *testing.T) {
	var inbox inbox
	reply := make([]byte, 64<<10)
	for number := range 10_001 {
		inbox.begin(strconv.Itoa(number))
		inbox.end(strconv.Itoa(number), outcome{reply: reply})
	}

	_, isRepeat := inbox.begin("0")
	wantEqual(t, "the oldest is known", isRepeat, false)

	// 8 MiB hold the last 128 replies.
	for id, isDropped := range map[string]bool{"1": true, "9872": true, "9873": false} {
		earlier, isRepeat := inbox.begin(id)
		wantEqual(t, id+" is known", isRepeat, true)
		wantEqual(t, id+" has lost its reply", earlier.replyDropped, isDropped)
	}
}
