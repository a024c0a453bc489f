package messagehub

import (
	"strings"
	"testing"
)

func TestASendHasItsOwnTenantOrThatOfItsHandler(t *testing.T) {
	for _, test := range []struct{ incoming, own, ending string }{
		{"acme", "", `"tenant":"acme"}`},
		{"acme", "globex", `"tenant":"globex"}`},
		{"", "", `"target_service":"mail"}`},
	} {
		node := newNode(t, respond(200, `{"id": "m1", "status": "delivered", "reply": {"body": 1}}`))
		client := newClient(t, Config{}, node)
		ctx := ContextWithTrace(Envelope{Tenant: test.incoming}.passOn(t.Context()), "", "")

		_, err := client.Send(ctx, "mail", "t", nil, WithTenant(test.own))
		wantError(t, err, nil)
		wantError(t, client.Request(ctx, "mail", "t", nil, nil, WithTenant(test.own)), nil)

		for _, request := range node.requests() {
			wantText(t, request.body, test.ending)
		}
	}
}

func TestTheOutboxRefusesAnInvalidTenantOrKey(t *testing.T) {
	for text, option := range map[string]Option{
		"1 to 128 characters":           WithTenant(strings.Repeat("é", 129)),
		"no control characters":         WithTenant("a\nb"),
		"idempotency_key must be UTF-8": WithIdempotencyKey("\xff"),
	} {
		wantText(t, Outgoing(nil).Send(t.Context(), "mail", "t", nil, option), text)
	}
}
