"""Decides how a handler has ended, for push and pull."""

import asyncio
import logging
import math
from collections.abc import Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Literal

from ._attempt import AbortedError, CutOffError
from ._json import NotAwaitedError, dumps, refuse_unfinished
from ._message import Message, Reject, Retry, Snooze
from ._origin import describe_origin
from ._unreadable import UNREADABLE_HEADER, Part, Unreadable

logger = logging.getLogger("message_hub")

NO_REPLY = "null"
# What an inbox records for a reply that the hub cannot take. Both SDKs read it.
DROPPED_REPLY = '{"hub_reply_dropped":true}'

_MAX_REPLY_BYTES = 64 << 10
_MAX_REASON_CHARS = 1024
_MAX_DELAY_SECONDS = 43_200


@dataclass(frozen=True)
class Failure:
    """What the hub is told. The sender can read it, so the details of a bug stay in the log."""

    kind: Literal["rejected", "retry", "error"]
    reason: str
    # Seconds until the retry; `None` leaves that to the service's backoff.
    delay: int | None = None
    unreadable: Part | None = None
    # Whether the instance takes other messages during the delay.
    only_this: bool = False
    # Whether the delay uses no retry.
    snooze: bool = False

    def headers(self) -> dict[str, str]:
        return {UNREADABLE_HEADER: self.unreadable} if self.unreadable else {}


def classify(message_id: str, error: BaseException) -> Failure:
    """Logs what the handler has not asked for."""
    match error:
        case Unreadable(part=part):
            return Failure(
                "rejected" if isinstance(error, Reject) else "retry", _reason(error), unreadable=part
            )
        case Reject():
            return Failure("rejected", _reason(error))
        case Snooze(after=after):
            seconds = math.ceil(min(max(after or 0, 1), _MAX_DELAY_SECONDS))
            return Failure("retry", _reason(error), seconds, snooze=True)
        case Retry(after=after, only_this=only_this):
            delay = None if after is None else math.ceil(min(max(after, 0), _MAX_DELAY_SECONDS))
            return Failure("retry", _reason(error), delay, only_this=only_this)
        case CutOffError():
            logger.warning("%s is not done: %s", message_id, error)
            return Failure("retry", str(error), 0)
        case AbortedError():
            logger.warning("%s is not done: %s", message_id, error)
            return Failure("error", str(error))
        case _:
            logger.error("the handler of %s failed", message_id, exc_info=error)
            return Failure("error", _reason(f"the handler raised {describe_origin(error)}"))


def _reason(error: Exception | str) -> str:
    return str(error).encode(errors="replace").decode().replace("\0", "")[:_MAX_REASON_CHARS]


def require_done(result: object) -> None:
    """Raises if a function has returned an error, or work that is still to be done."""
    if isinstance(result, BaseException):
        raise result
    if isinstance(result, type) and issubclass(result, BaseException):
        raise TypeError(f"the function returned the class {result.__name__}: raise it")
    refuse_unfinished(result)

    # `gather(return_exceptions=True)` returns such a list. A rejection is final, so other errors go first.
    if errors := sorted(_errors_in(result, depth=2), key=lambda error: isinstance(error, Reject)):
        if isinstance(errors[0], Exception):
            raise errors[0]
        raise RuntimeError("a part of the work was interrupted") from errors[0]


def _errors_in(value: object, depth: int) -> Iterator[BaseException]:
    if isinstance(value, BaseException):
        yield value
    elif isinstance(value, Future | asyncio.Future):
        # `wait` returns sets of them, and raises none of their errors.
        if not value.done() or value.cancelled():
            yield NotAwaitedError(f"a returned {type(value).__name__} has not run to its end")
        elif (error := value.exception()) is not None:
            yield error
    elif depth and isinstance(value, list | tuple | set | dict):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _errors_in(item, depth - 1)


def encode_reply(message: Message, result: object, max_bytes: float = _MAX_REPLY_BYTES) -> str:
    """The result as JSON. One that cannot be sent is dropped, because a failure would repeat the work."""
    if result is None:
        return NO_REPLY
    require_done(result)
    try:
        reply = dumps(result)
        if len(reply.encode()) <= max_bytes:
            return reply
        cause = "it is over 64 KiB"
    except NotAwaitedError:
        raise
    except (TypeError, ValueError, RecursionError) as error:
        cause = str(error)

    logger.warning("%s is done, but its reply is dropped: %s", message.id, cause)
    return DROPPED_REPLY
