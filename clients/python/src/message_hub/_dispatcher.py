"""Does what the `Pacer` decides, and sees each handler through to its result.

It runs in the consumer's own event loop. A handler that ends soon needs no task or timer there.
"""

import asyncio
import math
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any

from ._attempt import Attempt
from ._fetcher import Fetcher
from ._handlers import Handlers, Result, Run
from ._leases import Lease, Leases
from ._mailbox import Mailbox
from ._message import Message
from ._outcome import classify
from ._pacing import Fetch, Pacer, Received
from ._reports import ack, log_lost, nack

# How often it looks for a shutdown, timeouts, leases to extend, and messages that have waited too long.
_TICK_SECONDS = 0.1
# Time for the last poll and the last results after the shutdown timeout.
_REPORT_SECONDS = 5


@dataclass(eq=False)
class _Job:
    """It has a slot until its handler has ended, which can be after its result was reported."""

    lease: Lease
    attempt: Attempt
    received_at: float
    keeper: asyncio.Task[None] | None = None


class Dispatcher:
    def __init__(
        self,
        handlers: Handlers,
        pacer: Pacer,
        fetcher: Fetcher,
        leases: Leases,
        application_loop: asyncio.AbstractEventLoop,
        is_stopping: Callable[[], bool],
    ) -> None:
        self._handlers = handlers
        self._pacer = pacer
        self._fetcher = fetcher
        self._leases = leases
        self._application_loop = application_loop
        self._is_stopping = is_stopping
        self._starts: Mailbox[tuple[_Job, Run]] = Mailbox(application_loop, self._start_tasks)
        self._ends: Mailbox[tuple[_Job, Result]] = Mailbox(asyncio.get_running_loop(), self._on_ends)
        self._jobs: set[_Job] = set()
        # The jobs without a result, by the id of their message.
        self._open: dict[str, _Job] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._error: BaseException | None = None
        self._is_closed = False

    async def run(self, shutdown_timeout: float) -> None:
        await self._tick_while(lambda: not self._pacer.is_stopping, math.inf)
        await self._tick_while(lambda: bool(self._open or self._pacer.unconfirmed), shutdown_timeout)

        for job in self._open.values():
            job.attempt.cut_off()
        await self._tick_while(self._is_finishing, _REPORT_SECONDS)

        log_lost(self._pacer.unconfirmed, "the consumer has shut down")
        if self._error:
            raise self._error

    def start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """If the task fails, the consumer shuts down, and raises its error."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    async def aclose(self) -> None:
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.remove(task)
        if not task.cancelled() and (error := task.exception()):
            self._error = self._error or error

    def _is_finishing(self) -> bool:
        # A cancelled task may clean up. A thread cannot be stopped, so nothing waits for it.
        is_cleaning_up = any(job.attempt.is_async for job in self._jobs)
        return is_cleaning_up or self._pacer.is_fetching or bool(self._pacer.unconfirmed)

    async def _tick_while(self, condition: Callable[[], bool], timeout: float) -> None:
        deadline = time.monotonic() + timeout
        self._tick()
        while condition() and (left := deadline - time.monotonic()) > 0:
            await asyncio.sleep(min(left, _TICK_SECONDS))
            self._tick()

    def _tick(self) -> None:
        extends_from = time.monotonic() + _TICK_SECONDS - self._leases.interval
        for job in list(self._open.values()):
            if reason := job.attempt.abort_reason():
                self._settle(job, reason)
            elif job.keeper is None and job.received_at <= extends_from:
                job.keeper = self.start_task(self._leases.keep(job.lease, job.attempt))
        self._advance()

    def _advance(self) -> None:
        if self._is_closed:
            return
        if self._error or self._is_stopping() or self._application_loop.is_closed():
            self._pacer.is_stopping = True

        for received in self._pacer.take_startable(time.monotonic()):
            self._start(received)
        while fetch := self._pacer.next_fetch():
            self.start_task(self._fetch(fetch))

    async def _fetch(self, fetch: Fetch) -> None:
        sent_at = time.monotonic()
        try:
            messages = await self._fetcher.fetch(fetch)
        except Exception as error:
            try:
                await self._fetcher.recover(fetch, error)
            finally:
                self._pacer.on_failure(fetch, keeps_reports=not self._fetcher.is_refusal(error))
        else:
            for message in messages:
                self._adopt(message)
            self._pacer.on_response(fetch, messages, self._open, sent_at, time.monotonic())
        self._advance()

    def _adopt(self, message: Message) -> None:
        """The lease of a running job may have expired, so that this consumer has got the next one."""
        if job := self._open.get(message.id):
            job.lease.attempt = message.attempt
            job.attempt.is_lease_lost = False

    def _start(self, received: Received) -> None:
        message = received.message
        run = self._handlers.prepare(message)
        job = self._open[message.id] = _Job(Lease(message.id, message.attempt), run.attempt, received.at)
        self._jobs.add(job)

        if run.is_async:
            self._starts.post_soon((job, run))
        else:
            run.start_thread(self._application_loop, lambda result: self._ends.post((job, result)))

    def _start_tasks(self, starts: list[tuple[_Job, Run]]) -> None:
        """Runs in the application's loop."""
        for job, run in starts:
            run.start_task(partial(self._post_task_end, job))

    def _post_task_end(self, job: _Job, result: Result) -> None:
        self._ends.post_soon((job, result))

    def _on_ends(self, ends: list[tuple[_Job, Result]]) -> None:
        for job, result in ends:
            self._jobs.remove(job)
            self._pacer.on_handler_end(job.attempt.elapsed)
            if self._open.get(job.lease.message_id) is job:
                self._settle(job, job.attempt.abort_reason() or result)
        self._advance()

    def _settle(self, job: _Job, result: Result) -> None:
        message_id, attempt = job.lease.message_id, job.lease.attempt
        del self._open[message_id]
        if job.keeper:
            job.keeper.cancel()

        if isinstance(result, str):
            self._pacer.report(ack(message_id, attempt, result))
        else:
            self._pacer.report(nack(message_id, attempt, classify(message_id, result)))
