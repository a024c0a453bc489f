package messagehub

import (
	"context"
	"log/slog"
	"net/http"
	"time"
)

// A Subscription says which publications of a topic a service gets. The zero value takes all new ones.
type Subscription struct {
	// MessageTypes has patterns, in which * stands for any characters.
	MessageTypes []string

	// Metadata has the allowed values for entries of a message's metadata.
	Metadata map[string][]string

	// Since also delivers the stored publications from that time on that the service has not had.
	Since time.Time
}

// CreateTopic creates a topic, unless it exists.
func (c *Client) CreateTopic(ctx context.Context, topic string) error {
	if err := checkName("the topic", topic); err != nil {
		return notAccepted(err)
	}
	return c.Call(ctx, http.MethodPut, "/topics/"+topic, nil, nil)
}

// Subscribe subscribes the client's service to a topic, or replaces its own filters. It logs a warning if a
// manifest or an operator overrides one.
func (c *Client) Subscribe(ctx context.Context, topic string, subscription Subscription) error {
	if err := checkName("the topic", topic); err != nil {
		return notAccepted(err)
	}

	body := fields{}
	if len(subscription.MessageTypes) > 0 {
		body["message_types"] = subscription.MessageTypes
	}
	if len(subscription.Metadata) > 0 {
		body["metadata"] = subscription.Metadata
	}
	if !subscription.Since.IsZero() {
		body["since"] = subscription.Since.UTC()
	}
	return c.change(ctx, http.MethodPut, "/topics/"+topic+"/subscriptions/"+c.service, body, slog.String("topic", topic))
}
