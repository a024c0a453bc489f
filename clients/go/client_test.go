package messagehub

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestTheNodesComeFromTheEnvironment(t *testing.T) {
	t.Setenv("MESSAGE_HUB_URL", `"one.test:8200, https://user:password@two.test/hub/api/v1/"`)

	nodes := strings.Join(newClient(t, Config{}).nodes, " ")

	wantEqual(t, "nodes", nodes, "http://one.test:8200 https://two.test/hub")
}

func TestAWrongSettingIsRefusedAtOnce(t *testing.T) {
	for text, config := range map[string]Config{
		"Config.Service":     {Service: "My Shop"},
		"Config.Timeout":     {Service: "shop", Timeout: -1},
		"http://host:port":   {Service: "shop", URL: "amqp://hub.test"},
		"no PEM certificate": {Service: "shop", CAFile: "go.mod"},
	} {
		_, err := NewClient(config)
		wantText(t, err, text)
	}
}

func writeCAFile(t *testing.T, node *httptest.Server) string {
	path := filepath.Join(t.TempDir(), "ca.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: node.Certificate().Raw})
	wantError(t, os.WriteFile(path, certificate, 0o600), nil)
	return path
}

func TestANodeWithItsOwnAuthorityNeedsTheCAFile(t *testing.T) {
	node := httptest.NewTLSServer(accept)
	defer node.Close()
	wantError(t, send(t, newClient(t, Config{URL: node.URL, Timeout: 500 * time.Millisecond})), ErrNotAccepted)

	t.Setenv("MESSAGE_HUB_CA_FILE", writeCAFile(t, node))

	wantError(t, send(t, newClient(t, Config{URL: node.URL})), nil)
}

func TestAKeyIsEncodedAsInTheOtherSDKs(t *testing.T) {
	node := newNode(t, accept)

	wantError(t, send(t, newClient(t, Config{}, node), WithIdempotencyKey("order:7/müller 5%+[a]")), nil)

	wantEqual(t, "key", node.requests()[0].header.Get("Idempotency-Key"), "order:7/m%C3%BCller%205%25+%5Ba%5D")
}

func TestASagaInheritsTheTraceAndAScheduleDoesNot(t *testing.T) {
	node := newNode(t, accept)
	client := newClient(t, Config{}, node)
	ctx := ContextWithTrace(t.Context(), "parent", "broken\nstate")

	wantError(t, client.Call(ctx, "POST", "/sagas", nil, nil), nil)
	wantError(t, client.Call(ctx, "POST", "/schedules/daily/run", nil, nil), nil)

	wantEqual(t, "trace of the saga", node.requests()[0].header.Get("Traceparent"), "parent")
	wantEqual(t, "trace of the schedule", node.requests()[1].header.Get("Traceparent"), "")
}

func TestARegistrationWithOnlyAnAddressSendsNoSetting(t *testing.T) {
	node := newNode(t, respond(200, "{}"))

	err := newClient(t, Config{}, node).Register(t.Context(), Registration{URL: "http://shop.test", SigningSecret: "s\n"})

	wantError(t, err, nil)
	wantEqual(t, "body", node.requests()[0].body, `{"name":"shop","signing_secret":"s","url":"http://shop.test"}`)
}

func TestAnInvalidCallIsNotSent(t *testing.T) {
	node := newNode(t, accept)
	client := newClient(t, Config{}, node)

	for text, err := range map[string]error{
		"idempotency_key must": send(t, client, WithIdempotencyKey("")),
		"the path must":        client.Call(t.Context(), "GET", "messages", nil, nil),
		"the only option":      client.Call(t.Context(), "POST", "/sagas", nil, nil, WithPriority(1)),
		"unsupported type":     client.Request(t.Context(), "mail", "welcome", func() {}, nil),
		"SigningSecret":        client.Register(t.Context(), Registration{URL: "http://shop.test"}),
	} {
		wantError(t, err, ErrNotAccepted)
		wantText(t, err, text)
	}
	wantEqual(t, "requests", len(node.requests()), 0)
}

func TestAnOutboxRefusesAnInvalidMessageBeforeTheInsert(t *testing.T) {
	for text, options := range map[string][]Option{
		"cannot be combined":     {WithOrderingKey("k"), WithDelay(time.Second)},
		"control characters":     {WithOrderingKey("a\nb")},
		"1 to 128 characters":    {WithOrderingKey(strings.Repeat("é", 129))},
		"priority must be":       {WithPriority(10)},
		"ttl_seconds must be":    {WithTTL(0)},
		"correlation_id must be": {WithMetadata(map[string]any{"correlation_id": 7})},
	} {
		wantText(t, Outgoing(nil).Send(t.Context(), "mail", "welcome", nil, options...), text)
	}
	wantText(t, Outgoing(nil).Publish(t.Context(), "My Topic", "welcome", nil), "topic must match")
	wantText(t, Outgoing(nil).Send(t.Context(), "mail", "welcome", strings.Repeat("x", 5_000_000)), "up to 1 MiB")
}
