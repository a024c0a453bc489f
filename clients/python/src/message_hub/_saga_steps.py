"""A participant of sagas: the state table of its steps."""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ._json import loads
from ._message import Message, Reject, SagaContext
from ._outcome import encode_reply, require_done
from ._scope import enclosing_scope, warning_of_undone_joins

if TYPE_CHECKING:
    from ._database import Database


def run_step(
    database: "Database[Any]",
    connection: object,
    message: Message,
    saga: SagaContext,
    handler: Callable[[Message], object],
) -> object:
    """Runs the handler, if the step's state asks for it. Returns the reply, or the `Reject` of an action."""
    query = partial(database._query, connection)
    key = (saga.id, saga.step)
    # Locks the row, even a new one. The state `new` is never committed.
    [(state, reply)] = query(
        "INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'new') ON CONFLICT (saga_id, step)"
        " DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, reply",
        *key,
    )
    match state, saga.phase:
        case "new", "action":
            try:
                with (
                    warning_of_undone_joins(enclosing_scope(database)),
                    database._savepoint(connection, "hub_action"),
                ):
                    # The compensation gets even a reply that is too long for the hub.
                    state, reply = "done", encode_reply(message, handler(message), max_bytes=math.inf)
            except Reject as rejection:
                state, reply = "refused", str(rejection)
        case "new", "compensation" if saga.step in saga.replies:
            raise Reject("the action is done, but has no record here: does its handler use `once`?")
        case "new", "compensation":
            state = "compensated"
        case "done", "compensation":
            # The hub lacks this reply if the action's response was lost.
            replies = saga.replies | {saga.step: loads(reply)}
            require_done(handler(replace(message, saga=replace(saga, replies=replies))))
            state = "compensated"
    query("UPDATE hub_saga_step SET state = ?, reply = ? WHERE saga_id = ? AND step = ?", state, reply, *key)

    if saga.phase == "compensation":
        return None
    if state == "done":
        return loads(reply)
    return Reject(reply if state == "refused" else "the step is compensated already")
