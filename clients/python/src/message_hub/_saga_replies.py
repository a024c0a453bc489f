"""The replies of a saga's steps. Reading one that was not kept raises, because null would be a guess."""

from collections import UserDict
from collections.abc import Collection, Mapping
from enum import Enum
from typing import Any

from ._errors import DroppedReplyError


class _Mark(Enum):
    DROPPED = "dropped"


class Replies(UserDict[str, Any]):
    """Unlike in a subclass of `dict`, every read goes through `__getitem__`."""

    def __getitem__(self, step: str) -> Any:
        reply = super().__getitem__(step)
        if reply is _Mark.DROPPED:
            raise DroppedReplyError(step)
        return reply


def guard_replies(replies: Mapping[str, Any], dropped: Collection[str]) -> Any:
    plain = _as_delivered(replies)
    return Replies(plain | dict.fromkeys(dropped, _Mark.DROPPED)) if dropped else plain


def dropped_at_end(content: Any) -> list[str]:
    """The steps without their reply, if this is the content of an end message."""
    is_end = (
        isinstance(content, dict) and "saga_id" in content and isinstance(content.get("replies"), Mapping)
    )
    dropped = content.get("dropped_replies") if is_end else None
    return [step for step in dropped if isinstance(step, str)] if isinstance(dropped, list) else []


def guard_end(content: Any, dropped: Collection[str]) -> Any:
    """Takes the content of an end message, or the model that it was read into."""
    if not dropped:
        return content
    if isinstance(content, dict):
        has_replies = isinstance(content.get("replies"), Mapping)
        return content | {"replies": guard_replies(content["replies"], dropped)} if has_replies else content

    replies = getattr(content, "replies", None)
    if isinstance(replies, Mapping):
        # The model may be frozen.
        object.__setattr__(content, "replies", guard_replies(replies, dropped))
    elif step := next((step for step in dropped if hasattr(replies, step)), None):
        raise DroppedReplyError(step)
    return content


def unguard_end(content: Any) -> Any:
    """A validator reads every reply, even those that the handler does not need."""
    return content | {"replies": _as_delivered(content["replies"])} if dropped_at_end(content) else content


def _as_delivered(replies: Mapping[str, Any]) -> dict[str, Any]:
    stored = replies.data if isinstance(replies, Replies) else replies
    return {step: None if reply is _Mark.DROPPED else reply for step, reply in stored.items()}
