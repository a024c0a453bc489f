package messagehub

import (
	"context"
	"encoding/json"
	"log/slog"
)

const sagasPath = "/sagas"

// A receipt is the response to a send, publication, batch or saga.
type receipt struct {
	ID      string
	Status  string
	Results []struct{ ID string }
}

// ids has one id for a message or a saga, and one for each message of a batch.
func (r receipt) ids() []string {
	if r.ID != "" {
		return []string{r.ID}
	}

	ids := make([]string, len(r.Results))
	for i, result := range r.Results {
		ids[i] = result.ID
	}
	return ids
}

// submit runs a call that the retry of a handler must not double. It returns as many ids as count says.
func (c *Client) submit(ctx context.Context, call call, count int) ([]string, error) {
	keys := sendKeysOf(ctx)
	if keys != nil && !call.hasOwnKey {
		return c.submitForHandler(ctx, call, count, keys)
	}
	if keys != nil {
		keys.reserve(call.key)
	}

	var stored receipt
	if _, err := c.write(ctx, call, &stored, func() bool { return len(stored.ids()) == count }); err != nil {
		return nil, err
	}
	return stored.ids(), nil
}

func (c *Client) submitForHandler(ctx context.Context, call call, count int, keys *sendKeys) ([]string, error) {
	values, err := canonicalJSON(json.RawMessage(call.body))
	if err != nil {
		return nil, notAccepted(err)
	}
	isSaga := call.path == sagasPath
	if isSaga {
		// The hub compares the repeat of a saga byte for byte.
		call.body = values
	}

	for {
		call.key = keys.take(call.path, values)

		var stored receipt
		isRepeat, err := c.write(ctx, call, &stored, func() bool { return len(stored.ids()) == count })
		switch {
		case err != nil:
			keys.giveBack(call.key)
			return nil, err
		case isRepeat && isSaga && (stored.Status == "compensating" || stored.Status == "compensated"):
			// Its work is undone, so the next key starts it anew.
			continue
		case isRepeat:
			slog.WarnContext(ctx, "the handler repeats a call, so nothing is sent again. To send anyway, pass WithIdempotencyKey",
				"message_id", keys.message.ID, "first_id", stored.ids()[0])
		}
		return stored.ids(), nil
	}
}
