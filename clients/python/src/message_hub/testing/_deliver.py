"""Runs a handler without a hub."""

import uuid
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime, timezone
from typing import Any

from .._django_connections import without_persistent_connections
from .._errors import ReplyError
from .._handlers import Result
from .._json import dumps, loads
from .._message import Message, SagaContext, ScheduleRun, parse_time
from .._outcome import DROPPED_REPLY
from .._receiver import Receiver
from .._saga_replies import dropped_at_end, guard_end


def deliver(receiver: Receiver, message_type: str, content: object, **fields: Any) -> Any:
    """Runs the handler in this thread. Returns its reply as a caller gets it, or raises its exception.

    `fields` are those of `Message`, such as `id` for a repeat. `saga` and `schedule` can be dicts.
    That of `saga` needs `id` and `step`, and can have `phase`, `replies`, `dropped_replies`, `signals` and
    `waits`.
    An unreadable message raises `Retry` in a saga, and otherwise `Reject`.
    """
    with without_persistent_connections():
        return _reply(receiver._handlers.run(_message(message_type, content, fields)))


async def deliver_async(receiver: Receiver, message_type: str, content: object, **fields: Any) -> Any:
    """Like `deliver`, but runs an async handler in the caller's event loop."""
    message = _message(message_type, content, fields)
    with without_persistent_connections():
        return _reply(await receiver._handlers.prepare(message).result())


def _message(message_type: str, content: object, fields: dict[str, Any]) -> Message:
    content = loads(dumps(content))
    message = Message(
        id=str(uuid.uuid4()),
        type=message_type,
        content=guard_end(content, dropped_at_end(content)),
        sender="test",
        metadata={},
        created_at=datetime.now(timezone.utc),
        attempt=1,
    )
    if isinstance(saga := fields.get("saga"), Mapping):
        fields["saga"] = _saga(saga)
    if isinstance(schedule := fields.get("schedule"), Mapping):
        fields["schedule"] = ScheduleRun(schedule["name"], parse_time(str(schedule["scheduled_at"])))
    return replace(message, **fields)


def _saga(fields: Mapping[str, Any]) -> SagaContext:
    """`id` and `step` have no default, because they tie a compensation to its action."""
    saga = SagaContext(**loads(dumps({"phase": "action", "replies": {}, **fields})))
    if saga.phase not in ("action", "compensation"):
        raise ValueError('the phase must be "action" or "compensation"')
    return saga


def _reply(result: Result) -> Any:
    if isinstance(result, BaseException):
        raise result
    if result == DROPPED_REPLY:
        raise ReplyError("the handler is done, but its reply is not JSON, or over 64 KiB")
    return loads(result)
