package messagehub

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"strings"
)

// The states of a step's record in hub_saga_step. A signal and a compensation lock the same record. So either
// the compensation sees what the signal's transaction has written, or the signal is refused.
const (
	stateNew         = "new" // never committed
	stateSignalled   = "signalled"
	stateDone        = "done"
	stateRefused     = "refused"
	stateCompensated = "compensated"
)

// Precedes the reply of a step that is compensated before its handler has run. All SDKs read it.
const stillToUndo = "undo:"

const compensatedAlready = "the step is compensated already"

// A stepRecord is locked until its transaction ends.
type stepRecord struct {
	tx    *sql.Tx
	step  *SagaStep
	state string
	reply sql.NullString // the action's reply as JSON, or the reason for its rejection
}

// lockStep also locks a record that does not exist yet.
func lockStep(ctx context.Context, tx *sql.Tx, step *SagaStep) (stepRecord, error) {
	record := stepRecord{tx: tx, step: step}
	err := tx.QueryRowContext(ctx, `INSERT INTO hub_saga_step (saga_id, step, state) VALUES ($1, $2, 'new')
		ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, reply`,
		step.ID, step.Step).Scan(&record.state, &record.reply)
	if err != nil {
		return record, fmt.Errorf("cannot lock the step in hub_saga_step: %w", err)
	}
	return record, nil
}

// store leaves the fields as they were read.
func (r stepRecord) store(ctx context.Context, state string, reply any) error {
	_, err := r.tx.ExecContext(ctx, "UPDATE hub_saga_step SET state = $1, reply = $2 WHERE saga_id = $3 AND step = $4",
		state, reply, r.step.ID, r.step.Step)
	if err != nil {
		return fmt.Errorf("cannot record the step in hub_saga_step: %w", err)
	}
	return nil
}

func (r stepRecord) isUnfinished() bool {
	return r.reply.Valid && r.reply.String == unfinished
}

// runStep runs the handler if the step's state asks for it. After a rejection, the transaction must commit.
func runStep(ctx context.Context, tx *sql.Tx, message rawMessage, run txHandler) (reply []byte, rejection, err error) {
	record, err := lockStep(ctx, tx, message.Saga)
	if err != nil {
		return nil, nil, err
	}

	switch message.Saga.Phase {
	case phaseAction:
		return record.act(ctx, message, run)
	case phaseCompensation:
		return nil, nil, record.compensate(ctx, message, run)
	}
	return nil, nil, fmt.Errorf("the step has the unknown phase %q", message.Saga.Phase)
}

func (r stepRecord) act(ctx context.Context, message rawMessage, run txHandler) (reply []byte, rejection, err error) {
	switch r.state {
	case stateNew, stateSignalled:
		return r.runAction(ctx, message, run)
	case stateRefused:
		return nil, Reject(r.reply.String), nil
	case stateCompensated:
		return nil, Reject(compensatedAlready), nil
	case stateDone:
		if r.isUnfinished() {
			// A rejection would tell the saga that there is nothing to undo.
			return nil, nil, Retry(committedEarly("hub_saga_step"))
		}
		return []byte(cmp.Or(r.reply.String, noReply)), nil, nil
	}
	return nil, nil, r.unknownState()
}

func (r stepRecord) runAction(ctx context.Context, message rawMessage, run txHandler) (reply []byte, rejection, err error) {
	// If the handler commits by itself, the action must not run again, and its compensation must run.
	if err := r.store(ctx, stateDone, unfinished); err != nil {
		return nil, nil, err
	}

	result, failed, err := runInSavepoint(ctx, r.tx, message, run)
	if err != nil {
		return nil, nil, err
	}
	if failed == nil {
		// The compensation gets even a reply that is too long for the hub.
		reply = encodeReply(ctx, message.Envelope, result, math.MaxInt)
		return reply, nil, r.store(ctx, stateDone, string(reply))
	}

	// The compensation of a refused step is skipped, but what a signal has confirmed must still be undone.
	requested := requestedFailure(failed)
	if requested == nil || requested.kind != kindRejected || r.state == stateSignalled {
		return nil, nil, failed
	}
	return nil, failed, r.store(ctx, stateRefused, requested.storableReason())
}

func (r stepRecord) compensate(ctx context.Context, message rawMessage, run txHandler) error {
	switch r.state {
	case stateNew:
		if r.step.isActionDone() {
			return Reject("the action is done, but has no record here: does its handler use HandleOnce?")
		}
		return r.store(ctx, stateCompensated, nil)

	case stateSignalled, stateDone:
		return r.runCompensation(ctx, message, run, r.reply.String)

	case stateCompensated:
		if r.isUnfinished() {
			return Reject("an earlier attempt committed by itself, and did not finish: check its work")
		}
		// A release whose handler did not use HandleOnce has begun this compensation.
		if reply, isDue := strings.CutPrefix(r.reply.String, stillToUndo); isDue {
			return r.runCompensation(ctx, message, run, reply)
		}
		return nil

	case stateRefused:
		return nil
	}
	return r.unknownState()
}

// runCompensation takes the reply of the action, which is empty if that is not recorded as done.
func (r stepRecord) runCompensation(ctx context.Context, message rawMessage, run txHandler, reply string) error {
	step, err := r.withSignal(ctx)
	if err != nil {
		return err
	}
	if reply != "" {
		step.setOwnReply(reply)
	}
	message.Saga = step

	// If the handler commits by itself, it must not run again.
	if err := r.store(ctx, stateCompensated, unfinished); err != nil {
		return err
	}
	if _, failed, err := runInSavepoint(ctx, r.tx, message, run); err != nil || failed != nil {
		return cmp.Or(err, failed)
	}
	return r.store(ctx, stateCompensated, nullable(reply))
}

// withEntry leaves values as they are, because a middleware may hold them.
func withEntry(values map[string]json.RawMessage, step, value string) map[string]json.RawMessage {
	changed := map[string]json.RawMessage{}
	maps.Copy(changed, values)
	changed[step] = json.RawMessage(value)
	return changed
}

func (r stepRecord) unknownState() error {
	return fmt.Errorf("the step has the unknown state %q in hub_saga_step", r.state)
}

// recordCompensation precedes a handler without HandleOnce. From its commit on, the step's signals are
// refused. It returns the step for the handler.
func (d *Database) recordCompensation(ctx context.Context, step *SagaStep) (signalled *SagaStep, err error) {
	err = d.transaction(ctx, func(tx *sql.Tx) error {
		record, err := lockStep(ctx, tx, step)
		if err != nil {
			return err
		}

		signalled, err = record.withSignal(ctx)
		switch {
		case err != nil || record.state == stateCompensated || record.state == stateRefused:
			return err
		case record.state == stateNew && !step.isActionDone():
			return record.store(ctx, stateCompensated, nil)
		}
		return record.store(ctx, stateCompensated, stillToUndo+record.reply.String)
	})
	return signalled, err
}

// refuseIfCompensated precedes an action without HandleOnce. After a restore, the hub repeats actions to find
// those that are undone.
func (d *Database) refuseIfCompensated(ctx context.Context, step *SagaStep) error {
	var isCompensated bool
	err := d.db.QueryRowContext(ctx,
		"SELECT EXISTS (SELECT 1 FROM hub_saga_step WHERE saga_id = $1 AND step = $2 AND state = 'compensated')",
		step.ID, step.Step).Scan(&isCompensated)

	switch {
	case err != nil:
		return fmt.Errorf("cannot read hub_saga_step: %w", err)
	case isCompensated:
		return Reject(compensatedAlready)
	}
	return nil
}
