"""Pulls messages, and runs their handlers.

It calls the hub from a thread and an event loop of its own. So leases stay alive whatever handlers do with
the application's loop and its executor.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import aclosing, closing, nullcontext
from dataclasses import dataclass
from typing import Any

from ._attempt import Attempt
from ._calls import Call, path
from ._check_backs import poll_check_backs
from ._config import Config
from ._handlers import Result
from ._leases import Lease, Leases, is_refusal
from ._message import Message, from_envelope
from ._outcome import classify
from ._receiver import Receiver
from ._runtime import submit
from ._signals import stop_on_signal
from ._tracing import untraced
from ._transport import AsyncTransport

logger = logging.getLogger("message_hub")

# Short, because a shutdown waits for the last poll: cancelling it could drop leased messages.
_POLL_SECONDS = 2
_STOP_CHECK_SECONDS = 0.1
# Time for the last acks and nacks after the shutdown timeout.
_REPORT_SECONDS = 5
_MAX_RECEIVE = 100
# As many ids as one batch of acks takes.
_MAX_CONCURRENCY = 1000


@dataclass(frozen=True)
class _Job:
    attempt: Attempt
    ended: asyncio.Future[Result]
    reported: asyncio.Task[None]


class Consumer:
    def __init__(
        self, config: Config, service: str, receiver: Receiver, concurrency: int, lease_seconds: int
    ) -> None:
        if not 1 <= concurrency <= _MAX_CONCURRENCY:
            raise ValueError(f"concurrency must be 1 to {_MAX_CONCURRENCY}")
        if not receiver._handlers:
            raise ValueError("the receiver has no handler, so every message would become a dead letter")
        config.check_token()

        self._config = config
        self._service = service
        self._receiver = receiver
        self._concurrency = concurrency
        self._lease_seconds = lease_seconds
        self._transport = AsyncTransport(config)
        self._leases = Leases(config, self._transport, lease_seconds)
        # A job has a slot until its handler has ended and the hub has its result.
        self._slots: dict[asyncio.Future[Any], _Job] = {}
        # The messages whose result is still open.
        self._running: dict[str, tuple[Lease, Attempt]] = {}
        self._has_received = False
        self._refused_since: float | None = None

    async def run(self, stop: threading.Event | asyncio.Event | None, shutdown_timeout: float) -> None:
        """Async handlers run in the caller's event loop."""
        loop = asyncio.get_running_loop()
        cancelled = threading.Event()
        maintenance = self._receiver._maintain(self._config, self._service, loop)
        with closing(maintenance), stop_on_signal() if stop is None else nullcontext(stop) as event:
            consume = self._consume(loop, lambda: event.is_set() or cancelled.is_set(), shutdown_timeout)
            done = asyncio.wrap_future(submit(lambda: asyncio.run(consume)))
            try:
                await asyncio.wait([done])
            finally:
                cancelled.set()
                await done

    async def _consume(
        self, loop: asyncio.AbstractEventLoop, is_stopping: Callable[[], bool], shutdown_timeout: float
    ) -> None:
        async with aclosing(self._transport):
            poller = asyncio.create_task(self._poll(loop, is_stopping))
            tasks = [poller]
            if database := self._receiver._database:
                with untraced():
                    tasks.append(
                        asyncio.create_task(poll_check_backs(self._transport, self._service, database, loop))
                    )

            while not is_stopping() and not poller.done():
                await asyncio.wait([poller], timeout=_STOP_CHECK_SECONDS)
            await asyncio.gather(
                _wait([poller], _POLL_SECONDS + _REPORT_SECONDS), self._drain(shutdown_timeout)
            )

            tasks += [job.reported for job in self._slots.values()]
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            for job in self._slots.values():
                # Its thread must not report to this loop after it has closed.
                job.ended.cancel()

        if not poller.cancelled():
            poller.result()

    async def _drain(self, timeout: float) -> None:
        await _wait((job.reported for job in self._slots.values()), timeout)

        for job in self._slots.values():
            if not job.ended.done():
                job.attempt.cut_off()
        # A cancelled task may clean up. A thread cannot be stopped, so nothing waits for it.
        pending = (slot if job.attempt.is_async else job.reported for slot, job in self._slots.items())
        await _wait(pending, _REPORT_SECONDS)

    async def _poll(self, loop: asyncio.AbstractEventLoop, is_stopping: Callable[[], bool]) -> None:
        while not is_stopping():
            free = self._concurrency - len(self._slots)
            if free == 0:
                await asyncio.wait(
                    self._slots, timeout=_STOP_CHECK_SECONDS, return_when=asyncio.FIRST_COMPLETED
                )
                continue

            unstarted = []
            for message in await self._receive(min(free, _MAX_RECEIVE)):
                if message.id in self._running:
                    self._adopt(message)
                elif is_stopping():
                    unstarted.append(Lease(message.id, message.attempt))
                else:
                    self._start(message, loop)
            await asyncio.gather(*(_report(lease, self._leases.release(lease)) for lease in unstarted))

    async def _receive(self, count: int) -> list[Message]:
        body = {"max": count, "lease_seconds": self._lease_seconds, "wait_seconds": _POLL_SECONDS}
        # A new consumer may have the fix for the messages that failed, so the hub retries them now.
        headers = {} if self._has_received else {"Hub-Consumer-Started": "true"}
        call = Call(
            "POST", path("services", self._service, "receive"), body, wait=_POLL_SECONDS, headers=headers
        )
        try:
            with untraced():
                batch = await self._transport.run(call)
            messages = [from_envelope(envelope) for envelope in batch["messages"]]
        except Exception as error:
            if self._is_lasting_refusal(error):
                raise
            logger.warning("cannot receive messages; retrying: %s", error)
            await asyncio.sleep(_POLL_SECONDS)
            return []

        self._has_received, self._refused_since = True, None
        return messages

    def _is_lasting_refusal(self, error: Exception) -> bool:
        """At the start, a refusal is a wrong setting. Later, a token or registration may return."""
        if not is_refusal(error) or (self._has_received and self._config.awaits_renewal(error)):
            self._refused_since = None
            return False
        self._refused_since = self._refused_since or time.monotonic()
        return not self._has_received or time.monotonic() - self._refused_since > self._config.timeout

    def _adopt(self, message: Message) -> None:
        """The lease of a running job has expired, and this consumer has got the next one."""
        lease, attempt = self._running[message.id]
        lease.attempt = message.attempt
        attempt.is_lease_lost = False

    def _start(self, message: Message, loop: asyncio.AbstractEventLoop) -> None:
        lease = Lease(message.id, message.attempt)
        attempt, future = self._receiver._handlers.start(message, loop)
        self._running[message.id] = lease, attempt

        ended = asyncio.wrap_future(future)
        reported = asyncio.create_task(self._supervise(lease, attempt, ended))
        slot = asyncio.gather(ended, reported, return_exceptions=True)
        self._slots[slot] = _Job(attempt, ended, reported)
        slot.add_done_callback(self._slots.pop)

    async def _supervise(self, lease: Lease, attempt: Attempt, ended: asyncio.Future[Result]) -> None:
        keeper = asyncio.create_task(self._leases.keep(lease, attempt))
        try:
            result = await attempt.wait_for(ended)
        finally:
            keeper.cancel()
            del self._running[lease.message_id]

        if isinstance(result, str):
            await _report(lease, self._leases.ack(lease, result))
        else:
            await _report(lease, self._leases.nack(lease, classify(lease.message_id, result)))


async def _report(lease: Lease, call: Awaitable[None]) -> None:
    try:
        await call
    except Exception as error:
        logger.warning(
            "the hub did not take the result of %s, which may arrive again: %s", lease.message_id, error
        )


async def _wait(futures: Iterable[asyncio.Future[Any]], timeout: float) -> None:
    if pending := list(futures):
        await asyncio.wait(pending, timeout=timeout)
