package messagehub

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
)

// A Registration says how a service gets its messages: set either Pull, or URL and SigningSecret.
type Registration struct {
	// Pull is for a service that calls [Client.Consume].
	Pull bool

	// URL is the base URL of this instance. The hub appends /messages.
	URL string

	// SigningSecret is the secret that the service's [Receiver] verifies.
	SigningSecret string

	// Settings has further fields as the REST API names them, such as "retry" and "message_types".
	Settings map[string]any
}

// Register creates or changes the client's service. It logs the hub's warnings about the settings.
func (c *Client) Register(ctx context.Context, registration Registration) error {
	body, err := registration.body(c.service)
	if err != nil {
		return notAccepted(err)
	}
	return c.change(ctx, http.MethodPost, "/services/register", body, slog.String("service", c.service))
}

// UpdateService changes only the given settings of a service, as the REST API names them. A nil value gives a
// setting back. With the scope cluster:admin, the settings override those of manifests and registrations.
//
// It logs the hub's warnings about the settings.
func (c *Client) UpdateService(ctx context.Context, name string, settings map[string]any) error {
	if err := checkName("the service's name", name); err != nil {
		return notAccepted(err)
	}
	return c.change(ctx, http.MethodPatch, "/services/"+name, settings, slog.String("service", name))
}

// change makes a call, and logs the hub's warnings about its subject.
func (c *Client) change(ctx context.Context, method, path string, body fields, subject slog.Attr) error {
	var changed struct{ Warnings []string }
	if err := c.Call(ctx, method, path, body, &changed); err != nil {
		return err
	}

	for _, warning := range changed.Warnings {
		slog.WarnContext(ctx, warning, subject)
	}
	return nil
}

// body has only what the caller has set, because any setting resets those of earlier registrations.
func (r Registration) body(service string) (fields, error) {
	body := fields{}
	maps.Copy(body, r.Settings)
	body["name"] = service

	switch {
	case !r.Pull && r.URL != "" && r.SigningSecret != "":
		body["url"], body["signing_secret"] = r.URL, trimSecret(r.SigningSecret)

	case r.Pull && r.URL == "" && r.SigningSecret == "":
		given, ok := body["delivery"].(map[string]any)
		if !ok && body["delivery"] != nil {
			return nil, errors.New(`the setting "delivery" must be a map[string]any`)
		}
		delivery := fields{"mode": "pull"}
		maps.Copy(delivery, given)
		body["delivery"] = delivery

	default:
		return nil, errors.New("a registration needs either Pull, or URL and SigningSecret")
	}
	return body, nil
}
