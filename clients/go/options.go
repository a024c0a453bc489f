package messagehub

import (
	"context"
	"slices"
	"time"
)

// An Option sets an optional field of a message.
type Option struct {
	field string
	value any
}

// WithIdempotencyKey sets the key of a call. Use it if your process may repeat the call after a crash.
//
// The default is a random key. With the context of a running handler, [Client.Send], [Client.Publish],
// [Client.SendBatch] and [Client.StartSaga] derive one, so that its retry does not double an equal call.
func WithIdempotencyKey(key string) Option { return Option{"idempotency_key", key} }

// WithOrderingKey delivers the messages with the same target and key one at a time, in order.
func WithOrderingKey(key string) Option { return Option{"ordering_key", key} }

// WithTenant names the customer for whom a message is sent, so that their flood delays only them. Without it, or
// with "", a handler's send has the tenant of the handled message.
func WithTenant(tenant string) Option {
	if tenant == "" {
		return Option{}
	}
	return Option{"tenant", tenant}
}

// NoTenant keeps a handler's send from inheriting the tenant of the handled message.
func NoTenant() Option { return Option{"tenant", noTenant{}} }

type noTenant struct{}

// WithMetadata sets the message's metadata, such as its "correlation_id".
func WithMetadata(metadata map[string]any) Option { return Option{"metadata", metadata} }

// WithPriority sets a priority from 0 to 9. Higher ones go first, and the default is 4.
func WithPriority(priority int) Option { return Option{"priority", priority} }

// WithDelay delays the first attempt. It is rounded up to seconds.
func WithDelay(delay time.Duration) Option { return Option{"delay_seconds", seconds(delay)} }

// WithDeliverAt sets the time before which no attempt starts.
func WithDeliverAt(at time.Time) Option { return Option{"deliver_at", at.UTC()} }

// WithTTL lets the message expire. It is rounded up to seconds.
func WithTTL(ttl time.Duration) Option { return Option{"ttl_seconds", seconds(ttl)} }

// WithExpiresAt sets the time after which no attempt starts.
func WithExpiresAt(at time.Time) Option { return Option{"expires_at", at.UTC()} }

// WithMaxRetries replaces the target's limit of retries after the first attempt.
func WithMaxRetries(retries int) Option { return Option{"max_retries", retries} }

// WithKeepReply makes the hub keep the reply with the message.
func WithKeepReply() Option { return Option{"keep_reply", true} }

// fields is a JSON object. It is encoded in the order of its keys, so a repeat has the same bytes.
type fields map[string]any

func fieldsOf(options []Option) fields {
	set := fields{}
	for _, option := range options {
		if option.field != "" {
			set[option.field] = option.value
		}
	}
	return set
}

// newMessage takes "target_service" or "topic" as the kind of the recipient.
func newMessage(ctx context.Context, kind, recipient, messageType string, content any, options []Option) fields {
	message := fieldsOf(options)
	message[kind] = recipient
	message["message_type"] = messageType
	message["content"] = content
	message.inheritTenant(ctx)
	return message
}

func (f fields) inheritTenant(ctx context.Context) {
	switch f["tenant"] {
	case nil:
		f.setUnlessEmpty("tenant", inheritedFrom(ctx).tenant)
	case noTenant{}:
		delete(f, "tenant")
	}
}

func (f fields) setUnlessEmpty(field, text string) {
	if text != "" {
		f[field] = text
	}
}

func (f fields) hasOnly(allowed ...string) bool {
	for field := range f {
		if !slices.Contains(allowed, field) {
			return false
		}
	}
	return true
}

// takeKey removes the caller's idempotency key, which a call has in a header, or makes a new one.
func (f fields) takeKey() (key string, isOwn bool) {
	key, ok := f["idempotency_key"].(string)
	if !ok {
		return newKey(), false
	}

	delete(f, "idempotency_key")
	return key, true
}
