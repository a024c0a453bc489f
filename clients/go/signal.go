package messagehub

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// The reasons for which [Outbox.SignalSaga] refuses a signal, for [errors.Is]. Undo what the signal was to
// confirm. No signal is sent, and the transaction can go on.
var (
	// ErrSagaStepCompensated says that this service has compensated or rejected the step.
	ErrSagaStepCompensated = errors.New("the step is compensated or refused already")

	// ErrSagaStepSignalled says that this service has signalled the step with another value.
	ErrSagaStepSignalled = errors.New("the step has a signal with another value already")
)

// signalRow names the row of hub_saga_step that has the value of a step's signal as its reply. No step has a
// colon in its name, so the other SDKs never read that row, but prune it like any other. The lock of the
// step's own record guards it.
func signalRow(step string) string {
	return step + ":signal"
}

// recordSignal locks the step's record until the caller's transaction ends.
func recordSignal(ctx context.Context, exec executor, sagaID, step string, value any) error {
	canonical, err := canonicalJSON(value)
	if err != nil {
		return err
	}

	var refusal error
	undone, err := exec.savepoint(ctx, "hub_signal", func() (err error) {
		refusal, err = storeSignal(ctx, exec, sagaID, step, string(canonical))
		return err
	})

	switch {
	case undone != nil && isMissingTable(undone):
		// An application that only sends may have no other table than hub_outgoing.
		return nil
	case err != nil || undone != nil:
		return fmt.Errorf("cannot record the signal in hub_saga_step: %w", cmp.Or(err, undone))
	case refusal != nil:
		return fmt.Errorf("cannot signal the step %s of the saga %s: %w", step, sagaID, refusal)
	}
	return nil
}

func storeSignal(ctx context.Context, exec executor, sagaID, step, value string) (refusal, err error) {
	// Unlike a SELECT, the upsert also waits for a compensation whose new record is not committed yet.
	changed, err := exec(ctx, `INSERT INTO hub_saga_step (saga_id, step, state) VALUES ($1, $2, 'signalled')
		ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP
		WHERE hub_saga_step.state NOT IN ('compensated', 'refused')`, sagaID, step)
	switch {
	case err != nil:
		return nil, err
	case changed == 0:
		return ErrSagaStepCompensated, nil
	}

	changed, err = exec(ctx, `INSERT INTO hub_saga_step (saga_id, step, state, reply) VALUES ($1, $2, 'signalled', $3)
		ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP
		WHERE hub_saga_step.reply = excluded.reply`, sagaID, signalRow(step), value)
	if err == nil && changed == 0 {
		return ErrSagaStepSignalled, nil
	}
	return nil, err
}

// withSignal returns a copy of the step, with the signal that the outbox has accepted for it. The hub lacks
// that signal if it was still in the outbox when the saga began to compensate.
func (r stepRecord) withSignal(ctx context.Context) (*SagaStep, error) {
	step := *r.step

	var value string
	err := r.tx.QueryRowContext(ctx, "SELECT reply FROM hub_saga_step WHERE saga_id = $1 AND step = $2",
		step.ID, signalRow(step.Step)).Scan(&value)

	switch {
	case err == nil:
		step.Signals = withEntry(step.Signals, step.Step, value)
	case !errors.Is(err, sql.ErrNoRows):
		return nil, fmt.Errorf("cannot read the signal in hub_saga_step: %w", err)
	}
	return &step, nil
}
