package messagehub

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// DefaultRetention is an age for [Database.Prune] that outlasts the hub's dead letters, unless their
// retention is raised.
const DefaultRetention = 40 * 24 * time.Hour

const pruneBatchSize = 500

// Prune deletes the records that are older than the given age, which is at least a day. Call it daily.
//
// A saga can be stuck for longer, so its steps are deleted only if hub says that it has ended. Compensated
// and refused steps stay 90 days longer, to refuse late signals.
func (d *Database) Prune(ctx context.Context, hub *Client, olderThan time.Duration) error {
	if hub == nil {
		return errors.New("a client is needed, to ask whether a saga has ended")
	}
	if olderThan < 24*time.Hour {
		return errors.New("records must be kept for at least a day, because their messages can arrive again")
	}

	cutoff := time.Now().Add(-olderThan)
	if _, err := d.db.ExecContext(ctx, "DELETE FROM hub_inbox WHERE "+updatedBefore(cutoff)); err != nil {
		return fmt.Errorf("cannot prune hub_inbox: %w", err)
	}
	if err := d.pruneSteps(ctx, hub, cutoff); err != nil {
		return fmt.Errorf("cannot prune hub_saga_step: %w", err)
	}
	return nil
}

func (d *Database) pruneSteps(ctx context.Context, hub *Client, cutoff time.Time) error {
	isOld := fmt.Sprintf("%s AND (state NOT IN ('compensated', 'refused') OR %s)",
		updatedBefore(cutoff), updatedBefore(cutoff.Add(-maxStepWait)))

	for last := ""; ; {
		ids, err := d.sagasAfter(ctx, last, isOld)
		if err != nil || len(ids) == 0 {
			return err
		}
		last = ids[len(ids)-1]

		for _, id := range ids {
			hasEnded, err := hub.hasSagaEnded(ctx, id)
			if err != nil {
				return err
			}

			// A record that is still needed gets a new time, so that the next calls do not ask for it again.
			change := "UPDATE hub_saga_step SET updated_at = CURRENT_TIMESTAMP"
			if hasEnded {
				change = "DELETE FROM hub_saga_step"
			}
			if _, err := d.db.ExecContext(ctx, change+" WHERE saga_id = $1 AND "+isOld, id); err != nil {
				return err
			}
		}
	}
}

func (d *Database) sagasAfter(ctx context.Context, last, condition string) ([]string, error) {
	rows, err := d.db.QueryContext(ctx, fmt.Sprintf(
		"SELECT DISTINCT saga_id FROM hub_saga_step WHERE saga_id > $1 AND %s ORDER BY saga_id LIMIT %d",
		condition, pruneBatchSize), last)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	var ids []string
	for rows.Next() {
		var id string
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

// updatedBefore has the time as a literal, because the drivers do not agree on the type of such a parameter.
func updatedBefore(cutoff time.Time) string {
	return "updated_at < '" + cutoff.UTC().Format(time.DateTime) + "+00:00'"
}

func (c *Client) hasSagaEnded(ctx context.Context, id string) (bool, error) {
	var saga SagaState
	err := c.Call(ctx, http.MethodGet, "/sagas/"+url.PathEscape(id), nil, &saga)

	problem := problemIn(err)
	if problem.Code != codeNoSaga {
		return saga.Status == "completed" || saga.Status == "compensated", err
	}

	// The hub also responds with 404 to a token that may not read the saga.
	var hidden struct {
		IsOpen *bool `json:"saga_open"`
	}
	err = decodeJSON(problem.Body, &hidden)
	return hidden.IsOpen != nil && !*hidden.IsOpen, err
}
