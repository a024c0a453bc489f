"""A participant of sagas: the state table of its steps.

A signal and a compensation lock the same record. So either the compensation sees what the signal's
transaction has written, or the signal is refused.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ._attempt import current_attempt
from ._json import loads
from ._message import Message, Reject, SagaContext
from ._outcome import DROPPED_REPLY, encode_reply, require_done
from ._scope import enclosing_scope, warning_of_undone_joins
from ._warnings import warn_once

if TYPE_CHECKING:
    from ._database import Database

# Runs a statement with `?` for each parameter, and returns its rows.
Execute = Callable[[str, Sequence[Any]], Sequence[Any]]

# Locks the row, even a new one. The state `new` is never committed.
_LOCK = (
    "INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'new') ON CONFLICT (saga_id, step)"
    " DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, reply"
)
_UPDATE = "UPDATE hub_saga_step SET state = ?, reply = ? WHERE saga_id = ? AND step = ?"
_COMPENSATED = "the step is compensated already"
_UNDEFINED_TABLE = "42P01"
# Precedes the reply of a step that is `compensated` before its handler has run. Both SDKs read it.
_STILL_TO_UNDO = "undo:"


def run_step(
    database: "Database[Any]",
    connection: object,
    message: Message,
    saga: SagaContext,
    handler: Callable[[Message], object],
) -> object:
    """Runs the handler, if the step's state asks for it. Returns the reply, or the `Reject` of an action."""
    if attempt := current_attempt.get():
        attempt.has_step_record = True

    query = partial(database._query, connection)
    key = (saga.id, saga.step)
    [(state, reply)] = query(_LOCK, *key)
    if state == "compensated" and saga.phase == "compensation" and (reply or "").startswith(_STILL_TO_UNDO):
        # The receiver did not know of this `once`, as when a plain handler calls it.
        reply = reply.removeprefix(_STILL_TO_UNDO) or None
        state = "done" if reply else "signalled"

    match state, saga.phase:
        case "new" | "signalled", "action":
            try:
                with (
                    warning_of_undone_joins(enclosing_scope(database)),
                    database._savepoint(connection, "hub_action"),
                ):
                    # The compensation gets even a reply that is too long for the hub.
                    state, reply = "done", encode_reply(message, handler(message), max_bytes=math.inf)
            except Reject as rejection:
                if state == "signalled":
                    # The compensation must still undo what the signal has confirmed.
                    return rejection
                state, reply = "refused", str(rejection)
        case "new", "compensation" if saga.step in saga.replies:
            raise Reject("the action is done, but has no record here: does its handler use `once`?")
        case "new", "compensation":
            state = "compensated"
        case "signalled", "compensation":
            require_done(handler(message))
            state = "compensated"
        case "done", "compensation":
            require_done(handler(replace(message, saga=_with_own_reply(saga, reply))))
            state = "compensated"
    query(_UPDATE, state, reply, *key)

    if saga.phase == "compensation":
        return None
    if state == "done":
        return loads(reply)
    return Reject(reply if state == "refused" else _COMPENSATED)


def _with_own_reply(saga: SagaContext, reply: str) -> SagaContext:
    """The hub lacks this reply if the action's response was lost, or too long."""
    dropped = [step for step in saga.dropped_replies if step != saga.step]
    if reply == DROPPED_REPLY:
        dropped.append(saga.step)
    return replace(saga, replies=saga.replies | {saga.step: loads(reply)}, dropped_replies=dropped)


def record_signal(execute: Execute, saga_id: str, step: str) -> bool:
    """Locks the step's record until the caller's transaction ends. Returns whether it takes a signal."""
    # Unlike a SELECT, the upsert also waits for a compensation whose new record is not committed yet.
    sql = (
        "INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'signalled')"
        " ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP"
        " WHERE hub_saga_step.state NOT IN ('compensated', 'refused') RETURNING 1"
    )
    execute("SAVEPOINT hub_signal", ())
    try:
        is_open = bool(execute(sql, (saga_id, step)))
    except Exception as error:
        # An application that only sends may have no other table than hub_outgoing.
        if not _is_missing_table(error):
            raise
        execute("ROLLBACK TO SAVEPOINT hub_signal", ())
        is_open = True
    execute("RELEASE SAVEPOINT hub_signal", ())
    return is_open


def record_compensation(database: "Database[Any]", saga: SagaContext) -> None:
    """For a handler without `once`: from this commit on, the step's signals are refused."""
    try:
        with database.transaction() as connection:
            query = partial(database._query, connection)
            [(state, reply)] = query(_LOCK, saga.id, saga.step)
            if state not in ("compensated", "refused"):
                has_effect = state != "new" or saga.step in saga.replies
                reply = _STILL_TO_UNDO + (reply or "") if has_effect else None
                query(_UPDATE, "compensated", reply, saga.id, saga.step)
    except Exception as error:
        if not _is_missing_table(error):
            raise
        warn_once(
            "there is no table hub_saga_step, so `outgoing(...).signal_saga` cannot learn that a step was"
            " compensated: create the SDK's tables"
        )


def refuse_if_compensated(database: "Database[Any]", saga: SagaContext) -> None:
    """For an action without `once`. After a restore, the hub repeats actions to find the undone ones."""
    sql = "SELECT 1 FROM hub_saga_step WHERE saga_id = ? AND step = ? AND state = 'compensated'"
    try:
        is_compensated = bool(database._execute(sql, saga.id, saga.step))
    except Exception as error:
        if _is_missing_table(error):
            return
        raise

    if is_compensated:
        raise Reject(_COMPENSATED)


def _is_missing_table(error: BaseException | None) -> bool:
    # The ORMs wrap the error of the driver.
    while error:
        codes = (getattr(error, name, None) for name in ("sqlstate", "pgcode"))
        if _UNDEFINED_TABLE in codes or str(error).startswith("no such table:"):
            return True
        error = error.__cause__
    return False
