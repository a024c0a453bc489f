"""Runs a handler without a hub."""

import asyncio
import uuid
from dataclasses import replace
from datetime import datetime, timezone
from typing import Any

from .._errors import ReplyError
from .._handlers import Result
from .._json import dumps, loads
from .._message import Message
from .._outcome import DROPPED_REPLY
from .._receiver import Receiver


def deliver(receiver: Receiver, message_type: str, content: object, **fields: Any) -> Any:
    """Runs the handler in this thread. Returns its reply as a caller gets it, or raises its exception.

    `fields` are those of `Message`, such as `id` for a repeat.
    """
    return _reply(receiver._handlers.run(_message(message_type, content, fields)))


async def deliver_async(receiver: Receiver, message_type: str, content: object, **fields: Any) -> Any:
    """Like `deliver`, but runs an async handler in the caller's event loop."""
    message = _message(message_type, content, fields)
    attempt, ended = receiver._handlers.start(message, asyncio.get_running_loop())
    return _reply(await attempt.wait_for(asyncio.wrap_future(ended)))


def _message(message_type: str, content: object, fields: dict[str, Any]) -> Message:
    message = Message(
        id=str(uuid.uuid4()),
        type=message_type,
        content=loads(dumps(content)),
        sender="test",
        metadata={},
        created_at=datetime.now(timezone.utc),
        attempt=1,
    )
    return replace(message, **fields)


def _reply(result: Result) -> Any:
    if isinstance(result, BaseException):
        raise result
    if result == DROPPED_REPLY:
        raise ReplyError("the handler is done, but its reply is not JSON, or over 64 KiB")
    return loads(result)
