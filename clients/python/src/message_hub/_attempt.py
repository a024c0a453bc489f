"""One run of a handler, and what can end it early: its timeout, a shutdown, a lost lease, or its saga."""

import asyncio
import time
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, TypeVar
from weakref import WeakValueDictionary

from ._send_keys import SendKeys

T = TypeVar("T")


class AbortedError(Exception):
    """The attempt has ended before its handler."""


class CutOffError(AbortedError):
    """The message is not at fault, so it needs no backoff."""


# The attempt whose handler runs this code.
current_attempt: ContextVar["Attempt | None"] = ContextVar("message_hub_attempt", default=None)

# By message id and number. A `Message` cannot hold its attempt, because programs copy and pickle it.
attempts: WeakValueDictionary[tuple[str, int], "Attempt"] = WeakValueDictionary()


class Attempt:
    """Any thread may use it."""

    def __init__(
        self,
        message_id: str,
        number: int,
        timeout: float | None,
        rejects_unreadable: bool,
        send_keys: SendKeys,
    ) -> None:
        self.message_id = message_id
        self.send_keys = send_keys
        # Whether `once` has the record of its step, which also knows of a compensation.
        self.has_step_record = False
        # The option of the receiver, which `once` has no other way to learn.
        self.rejects_unreadable = rejects_unreadable
        self._timeout = timeout
        self._started_at = time.monotonic()
        self._has_ended = False
        self.has_succeeded = False
        self._aborted: Future[AbortedError] = Future()
        self._aborted.set_running_or_notify_cancel()
        # Whether the handler runs as a task, which an abort cancels.
        self.is_async = False
        # This alone aborts nothing, because a late ack still counts.
        self.is_lease_lost = False
        # Why the message's saga waits to compensate. This alone aborts nothing either.
        self.saga_cause: str | None = None
        self._interrupted: AbortedError | None = None
        # What the handler was stopped with. If it returns anyway, it may have skipped its work.
        self.interruption: AbortedError | None = None
        attempts[message_id, number] = self

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._started_at

    @property
    def has_ended(self) -> bool:
        return self._has_ended

    @property
    def derives_keys(self) -> bool:
        """Not for what a handler leaves behind. But after a failure, its tasks may run beside its retry."""
        return (not self.has_succeeded or self._aborted.done()) and not self.send_keys.is_forked

    @property
    def is_overdue(self) -> bool:
        return self._timeout is not None and self.elapsed >= self._timeout and not self._has_ended

    def abort(self, reason: AbortedError) -> None:
        """The first reason counts."""
        with suppress(InvalidStateError):
            self._aborted.set_result(reason)

    def interrupt(self, reason: AbortedError) -> None:
        """Fails the attempt, but only once its handler has ended. Until then, the lease is extended."""
        self._interrupted = self._interrupted or reason

    def cut_off(self) -> None:
        self.abort(CutOffError("the handler was cut off by a shutdown"))

    def end(self) -> None:
        """Stops the timeout, which is not meant for tasks that the handler leaves behind."""
        self._has_ended = True

    def raise_if_aborted(self) -> None:
        self.interruption = self._reason() or self._interrupted
        if self.interruption:
            raise self.interruption

    async def wait_for(self, work: asyncio.Future[T]) -> T | AbortedError:
        """The result of `work`, or the reason if the attempt is aborted first."""
        aborted: asyncio.Future[Any] = asyncio.wrap_future(self._aborted)
        try:
            while not work.done():
                if reason := self._reason():
                    return reason
                left = None if self._timeout is None else self._timeout - self.elapsed
                await asyncio.wait([work, aborted], timeout=left, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self.cut_off()
            raise
        finally:
            aborted.cancel()

        if work.cancelled():
            self.cut_off()
            return self._aborted.result()
        return work.result()

    def _reason(self) -> AbortedError | None:
        if self.is_overdue:
            self.abort(AbortedError(f"the handler timed out after {self._timeout} s"))
        return self._aborted.result() if self._aborted.done() else None
