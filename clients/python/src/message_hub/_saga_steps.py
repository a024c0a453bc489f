"""A participant of sagas: the state table of its steps."""

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ._message import Message, Reject, SagaContext, encode_reply, raise_if_error

Query = Callable[..., list[tuple[Any, ...]]]


def run_step(
    query: Query, message: Message, saga: SagaContext, handler: Callable[[Message], object]
) -> object:
    """Runs the handler, if the step's state asks for it. Returns the reply, or the `Reject` of an action."""
    key = (saga.id, saga.step)
    # Locks the row, even a new one. The state `new` is never committed.
    [(state, reply)] = query(
        "INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'new') ON CONFLICT (saga_id, step)"
        " DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, reply",
        *key,
    )
    match state, saga.phase:
        case "new", "action":
            state, reply = _act(query, message, handler)
        case "new", "compensation" if saga.step in saga.replies:
            raise Reject("the action is done, but has no record here: does its handler use `once`?")
        case "new", "compensation":
            state = "compensated"
        case "done", "compensation":
            # The hub lacks this reply if the action's response was lost.
            replies = saga.replies | {saga.step: json.loads(reply)}
            raise_if_error(handler(replace(message, saga=replace(saga, replies=replies))))
            state = "compensated"
    query("UPDATE hub_saga_step SET state = ?, reply = ? WHERE saga_id = ? AND step = ?", state, reply, *key)

    if saga.phase == "compensation":
        return None
    if state == "done":
        return json.loads(reply)
    return Reject(reply if state == "refused" else "the step is compensated already")


def _act(query: Query, message: Message, handler: Callable[[Message], object]) -> tuple[str, str]:
    """`done` and the reply, or `refused` and the reason."""
    query("SAVEPOINT hub_action")
    try:
        return "done", encode_reply(handler(message))
    except Reject as rejection:
        query("ROLLBACK TO SAVEPOINT hub_action")
        return "refused", str(rejection)
