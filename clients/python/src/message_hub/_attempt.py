"""One run of a handler, and what can end it early: its timeout, a shutdown, a lost lease, or its saga."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import TypeVar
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
        # The first counts. With lists, whose `append` is atomic, an attempt needs no lock.
        self._abort_reasons: list[AbortedError] = []
        self._abort_listeners: list[Callable[[], object]] = []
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
        return (not self.has_succeeded or bool(self._abort_reasons)) and not self.send_keys.is_forked

    @property
    def is_overdue(self) -> bool:
        return self._timeout is not None and self.elapsed >= self._timeout and not self._has_ended

    def abort(self, reason: AbortedError) -> None:
        """The first reason counts."""
        self._abort_reasons.append(reason)
        for listener in self._abort_listeners.copy():
            # The loop of a listener may have been closed.
            with suppress(RuntimeError):
                listener()

    def interrupt(self, reason: AbortedError) -> None:
        """Fails the attempt, but only once its handler has ended. Until then, the lease is extended."""
        self._interrupted = self._interrupted or reason

    def cut_off(self) -> None:
        self.abort(CutOffError("the handler was cut off by a shutdown"))

    def end(self) -> None:
        """Stops the timeout, which is not meant for tasks that the handler leaves behind."""
        self._has_ended = True

    def raise_if_aborted(self) -> None:
        self.interruption = self.abort_reason() or self._interrupted
        if self.interruption:
            raise self.interruption

    async def wait_for(self, work: asyncio.Future[T]) -> T | AbortedError:
        """The result of `work`, or the reason if the attempt is aborted first."""
        if not work.done():
            await self._wait(work)
        if work.cancelled():
            self.cut_off()
        return work.result() if work.done() and not work.cancelled() else self._abort_reasons[0]

    def abort_reason(self) -> AbortedError | None:
        if self.is_overdue:
            self._time_out()
        return self._abort_reasons[0] if self._abort_reasons else None

    async def _wait(self, work: asyncio.Future[T]) -> None:
        """Until `work` is done or the attempt is aborted. It costs a fraction of `asyncio.wait`."""
        loop = work.get_loop()
        woken = loop.create_future()

        def wake(_: object = None) -> None:
            if not woken.done():
                woken.set_result(None)

        def time_out() -> None:
            if not work.done():
                self._time_out()

        work.add_done_callback(wake)
        listener = partial(loop.call_soon_threadsafe, wake)
        self._abort_listeners.append(listener)
        timer = None if self._timeout is None else loop.call_later(self._timeout - self.elapsed, time_out)
        try:
            if not self._abort_reasons:
                await woken
        except asyncio.CancelledError:
            self.cut_off()
            raise
        finally:
            self._abort_listeners.remove(listener)
            if timer:
                timer.cancel()

    def _time_out(self) -> None:
        if not self._has_ended:
            self.abort(AbortedError(f"the handler timed out after {self._timeout} s"))
