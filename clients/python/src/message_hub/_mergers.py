"""Runs the rules of `_merging`: once for threads, and once for an event loop.

A merged request belongs to no caller. So it runs in a thread or task of its own, without a caller's context,
and goes on if one of them gives up.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from contextvars import Context
from functools import partial
from queue import Empty, SimpleQueue

from ._merging import Batch, Destination, Entry, Outcome, SendQueue, destination
from ._runtime import submit
from ._tracing import untraced
from ._wire import NoResponseError, Request, Response

_Waiter = SimpleQueue[Outcome]
_AsyncWaiter = asyncio.Future[Outcome]


class Merger:
    def __init__(self, exchange: Callable[[Request], Response]) -> None:
        self._exchange = exchange
        self._lock = threading.Lock()
        self._queue: SendQueue[_Waiter] = SendQueue()

    def exchange(self, request: Request) -> Response:
        to = destination(request)
        entry = None
        with self._lock:
            if not self._queue.begin(to):
                entry = Entry(request, _Waiter(), time.monotonic())
                self._queue.add(entry)

        if entry is None:
            try:
                return self._exchange(request)
            finally:
                self._hand_over(to)

        outcome = self._wait(entry)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome or self._exchange(entry.alone(time.monotonic()))

    def _wait(self, entry: Entry[_Waiter]) -> Outcome:
        try:
            return entry.waiter.get(timeout=max(entry.expires_at - time.monotonic(), 0))
        except Empty:
            with self._lock:
                error = self._queue.expire(entry) if entry.waiter.empty() else None
            return error or entry.waiter.get()
        except BaseException:
            with self._lock:
                self._queue.withdraw(entry)
            raise

    def _hand_over(self, to: Destination) -> None:
        with self._lock:
            if not self._queue.has_queued(to):
                self._queue.end(to)
                return

        try:
            Context().run(submit, partial(self._drain, to))
        except RuntimeError:
            # No thread can start, as while the interpreter shuts down.
            self._drain(to)

    def _drain(self, to: Destination) -> None:
        while batch := self._take_or_end(to):
            whole: Response | Exception
            try:
                with untraced():
                    whole = self._exchange(batch.request())
            except Exception as error:
                whole = error
            for waiter, outcome in batch.outcomes(whole):
                waiter.put(outcome)

    def _take_or_end(self, to: Destination) -> Batch[_Waiter] | None:
        with self._lock:
            batch = self._queue.take(to, time.monotonic())
            if batch is None:
                self._queue.end(to)
            return batch


class AsyncMerger:
    def __init__(self, exchange: Callable[[Request], Awaitable[Response]]) -> None:
        self._exchange = exchange
        self._loop = asyncio.get_running_loop()
        self._queue: SendQueue[_AsyncWaiter] = SendQueue()
        # Those for which a task is about to take the queue.
        self._gathering: set[Destination] = set()
        self._tasks: set[asyncio.Task[Response]] = set()

    async def exchange(self, request: Request) -> Response:
        to = destination(request)
        if self._queue.is_idle(to) and self._queue.begin(to):
            try:
                return await self._exchange(request)
            finally:
                self._end(to)

        entry: Entry[_AsyncWaiter] = Entry(request, self._loop.create_future(), time.monotonic())
        self._queue.add(entry)
        self._gather(to)
        timer = self._loop.call_later(entry.expires_at - time.monotonic(), self._expire, entry)
        try:
            outcome = await entry.waiter
        except asyncio.CancelledError:
            self._queue.withdraw(entry)
            raise
        finally:
            timer.cancel()

        if isinstance(outcome, Exception):
            raise outcome
        return outcome or await self._exchange(entry.alone(time.monotonic()))

    def _expire(self, entry: Entry[_AsyncWaiter]) -> None:
        if not entry.waiter.done() and (error := self._queue.expire(entry)):
            entry.waiter.set_result(error)

    def _gather(self, to: Destination) -> None:
        """The next request takes all that is sent in this turn of the loop."""
        if to not in self._gathering and self._queue.has_queued(to) and self._queue.begin(to):
            self._gathering.add(to)
            self._loop.call_soon(self._start, to, context=Context())

    def _start(self, to: Destination) -> None:
        self._gathering.remove(to)
        # A caller that was cancelled in this turn has not withdrawn its entry yet.
        batch = self._queue.take(to, time.monotonic(), asyncio.Future.cancelled)
        if batch is None:
            self._end(to)
            return

        task = self._loop.create_task(self._send(batch))
        self._tasks.add(task)
        task.add_done_callback(partial(self._finish, to, batch))
        self._gather(to)

    async def _send(self, batch: Batch[_AsyncWaiter]) -> Response:
        with untraced():
            return await self._exchange(batch.request())

    def _finish(self, to: Destination, batch: Batch[_AsyncWaiter], task: asyncio.Task[Response]) -> None:
        self._tasks.remove(task)
        whole: Response | Exception
        try:
            whole = task.result()
        except Exception as error:
            whole = error
        except BaseException:
            whole = NoResponseError("the request was interrupted")

        for waiter, outcome in batch.outcomes(whole):
            if not waiter.done():
                waiter.set_result(outcome)
        self._end(to)

    def _end(self, to: Destination) -> None:
        self._queue.end(to)
        self._gather(to)
