"""The outcome for a message that this release cannot read. Another release may be able to."""

import logging
from typing import Literal

from ._attempt import current_attempt
from ._message import Message, Reject, Retry

logger = logging.getLogger("message_hub")

UNREADABLE_HEADER = "hub-unreadable"

# The type has no handler, or the content does not fit the handler's type.
Part = Literal["type", "content"]


class Unreadable(Exception):
    """The hub decides what follows. `testing.deliver` has none, so it raises a `Retry` or a `Reject`."""

    message_id: str
    part: Part


class UnreadableStep(Unreadable, Retry):
    """A rejection would make the saga compensate, although another instance may have done the step."""


class UnreadableMessage(Unreadable, Reject):
    """A message outside a saga."""


def report_unreadable(message: Message, part: Part, reason: str) -> Exception:
    """Logs the case, and returns the error for it. `reason` must have no value of the content."""
    logger.warning("cannot read the message %s of the type %r: %s", message.id, message.type, reason)

    attempt = current_attempt.get()
    if attempt and attempt.rejects_unreadable:
        return Reject(reason)

    error = UnreadableStep(reason) if message.saga else UnreadableMessage(reason)
    error.message_id = message.id
    error.part = part
    return error
