"""A message as its handler sees it, and what a handler can answer."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Generic, Literal

from typing_extensions import TypeVar

from ._attempt import AbortedError, attempts
from ._saga_replies import dropped_at_end, guard_end, guard_replies

ContentT = TypeVar("ContentT", default=Any)


@dataclass(frozen=True)
class SagaContext:
    """The step of a saga that a message does or undoes.

    `replies` has those of the actions, and `signals` the values of the signals, both by step. `waits` says
    whether this step waits for a signal. Reading the reply of a step in `dropped_replies` raises
    `DroppedReplyError`.
    """

    id: str
    step: str
    phase: Literal["action", "compensation"]
    replies: dict[str, Any]
    signals: dict[str, Any] = field(default_factory=dict)
    waits: bool = False
    dropped_replies: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        object.__setattr__(self, "replies", guard_replies(self.replies, self.dropped_replies))


@dataclass(frozen=True)
class ScheduleRun:
    """The run that has sent a message. `scheduled_at` has the offset of the schedule's time zone."""

    name: str
    scheduled_at: datetime


@dataclass(frozen=True)
class Message(Generic[ContentT]):
    """A delivered message. Each attempt has the same `id`.

    A handler that takes a `Message[Model]` gets a content that Pydantic has validated.
    The steps and the end message of a saga have an `idempotency_key`, which stays the same even if a restored
    hub sends them under another `id`.
    """

    id: str
    type: str
    content: ContentT
    sender: str
    metadata: dict[str, Any]
    created_at: datetime
    attempt: int
    ordering_key: str | None = None
    topic: str | None = None
    publication_id: str | None = None
    traceparent: str | None = None
    saga: SagaContext | None = None
    schedule: ScheduleRun | None = None
    tracestate: str | None = None
    target: str | None = None
    tenant: str | None = None
    idempotency_key: str | None = None
    snoozes: int = 0

    def raise_if_aborted(self) -> None:
        """Stops a long handler that has timed out, was cut off by a shutdown, or has lost its lease.

        It also stops the action of a saga that only waits for this attempt so that it can compensate.
        """
        if attempt := attempts.get((self.id, self.attempt)):
            if attempt.is_lease_lost:
                attempt.abort(AbortedError("the lease is lost"))
            if attempt.saga_cause:
                attempt.interrupt(
                    AbortedError(f"its saga is to compensate, with the cause {attempt.saga_cause}")
                )
            attempt.raise_if_aborted()


class Retry(Exception):
    """Raise it to get the message again: in `after` seconds, or after the service's backoff.

    `Retry(60)` is short for `Retry(after=60)`.
    With push, a delay pauses the whole instance. With `only_this`, other messages go on, as with pull.
    """

    _DEFAULT_REASON = "the handler asked for a retry"
    only_this = False

    def __init__(
        self,
        reason: str | float | timedelta = _DEFAULT_REASON,
        *,
        after: float | timedelta | None = None,
        only_this: bool = False,
    ) -> None:
        if after is None and isinstance(reason, int | float | timedelta):
            after = reason
            reason = self._DEFAULT_REASON
        super().__init__(reason)

        self.after = after.total_seconds() if isinstance(after, timedelta) else after
        if self.after is not None and math.isnan(self.after):
            raise ValueError("after must be a number of seconds")

        if only_this and self.after is None:
            raise ValueError("only_this needs a delay: Retry(after=60, only_this=True)")
        self.only_this = only_this


class Snooze(Retry):
    """Raise it to get the message again in `after` seconds, without using a retry. Other messages go on.

    `Snooze(60)` is short for `Snooze(after=60)`.
    """

    _DEFAULT_REASON = "the handler snoozed the message"

    def __init__(
        self, reason: str | float | timedelta = _DEFAULT_REASON, *, after: float | timedelta | None = None
    ) -> None:
        if after is None and not isinstance(reason, int | float | timedelta):
            raise ValueError("Snooze needs a delay: Snooze(after=60)")
        super().__init__(reason, after=after, only_this=True)

    def __reduce__(self) -> tuple[Any, ...]:
        # The default would call the class with only the reason.
        return type(self), (self.after,), {**self.__dict__, "args": self.args}


class Reject(Exception):
    """Raise it with a reason to make the message a dead letter, or to say no in a transaction or saga."""


def from_envelope(envelope: Mapping[str, Any]) -> Message:
    saga, schedule = envelope.get("saga"), envelope.get("schedule")
    content, key = envelope["content"], envelope.get("idempotency_key")
    return Message(
        id=envelope["id"],
        type=envelope["message_type"],
        content=guard_end(content, dropped_at_end(content)),
        sender=envelope["sender_service"],
        metadata=envelope["metadata"],
        created_at=parse_time(envelope["created_at"]),
        attempt=envelope["attempt"],
        ordering_key=envelope.get("ordering_key"),
        topic=envelope.get("topic"),
        publication_id=envelope.get("publication_id"),
        traceparent=envelope.get("traceparent"),
        tracestate=envelope.get("tracestate"),
        target=envelope.get("target_service"),
        tenant=envelope.get("tenant"),
        idempotency_key=None if key == envelope["id"] else key,
        snoozes=envelope.get("snoozes", 0),
        saga=_saga_context(saga) if saga else None,
        schedule=ScheduleRun(schedule["name"], parse_time(schedule["scheduled_at"])) if schedule else None,
    )


def _saga_context(saga: Mapping[str, Any]) -> SagaContext:
    return SagaContext(
        id=saga["id"],
        step=saga["step"],
        phase=saga["phase"],
        replies=saga["replies"],
        signals=saga.get("signals", {}),
        waits=saga.get("waits", False),
        dropped_replies=saga.get("dropped_replies", []),
    )


def parse_time(text: str) -> datetime:
    # Python 3.10 does not read the Z.
    return datetime.fromisoformat(text.replace("Z", "+00:00"))
