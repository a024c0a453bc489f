"""Pulls messages, keeps their leases while their handlers run, and reports the results."""

import asyncio
import json
import logging
import math
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

from ._calls import Call, path
from ._errors import MESSAGE_CONFLICT, HubError
from ._handlers import Handlers
from ._message import NO_REPLY, Message, Reject, Retry, from_envelope
from ._transport import AsyncTransport

logger = logging.getLogger("message_hub")

StopEvent = threading.Event | asyncio.Event

# Short, because a shutdown waits for the last poll: cancelling it could drop leased messages.
_POLL_SECONDS = 2
_STOP_CHECK_SECONDS = 0.1
# Time for the last acks and nacks after the shutdown timeout.
_REPORT_SECONDS = 5
# After an outage, the hub waits only ten seconds for an extension.
_EXTEND_RETRY_SECONDS = 1
_MAX_RECEIVE = 100
# As many ids as one batch of acks takes.
_MAX_CONCURRENCY = 1000
_MAX_REPLY_BYTES = 64 << 10
_MAX_REASON_CHARS = 1024
_MAX_DELAY_SECONDS = 43_200


class Consumer:
    def __init__(
        self,
        transport: AsyncTransport,
        service: str,
        handlers: Handlers,
        concurrency: int,
        lease_seconds: int,
    ) -> None:
        if not 1 <= concurrency <= _MAX_CONCURRENCY:
            raise ValueError(f"concurrency must be 1 to {_MAX_CONCURRENCY}")
        if not handlers:
            raise ValueError("the receiver has no handler, so every message would become a dead letter")
        self._transport = transport
        self._service = service
        self._handlers = handlers
        self._concurrency = concurrency
        self._lease_seconds = lease_seconds
        self._is_stopping = False
        # The task that reports each message's result, and the task of its handler.
        self._jobs: dict[asyncio.Task[None], asyncio.Task[str]] = {}
        self._pending_acks: set[tuple[str, int]] = set()
        self._ack_lock = asyncio.Lock()

    async def run(self, stop: StopEvent | None, shutdown_timeout: float) -> None:
        poller = asyncio.create_task(self._poll())
        try:
            with _stop_on_signal() if stop is None else nullcontext(stop) as event:
                while not event.is_set() and not poller.done():
                    await asyncio.wait([poller], timeout=_STOP_CHECK_SECONDS)
        finally:
            await self._shut_down(poller, shutdown_timeout)
        if not poller.cancelled():
            poller.result()

    async def _shut_down(self, poller: asyncio.Task[None], timeout: float) -> None:
        self._is_stopping = True
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        await _finish([poller], _POLL_SECONDS + 1)
        if self._jobs:
            await asyncio.wait(self._jobs, timeout=deadline - loop.time())
        for handler in self._jobs.values():
            handler.cancel()
        await _finish(list(self._jobs), _REPORT_SECONDS)

    async def _poll(self) -> None:
        while not self._is_stopping:
            free = self._concurrency - len(self._jobs)
            if free == 0:
                await asyncio.wait(self._jobs, return_when=asyncio.FIRST_COMPLETED)
                continue
            for message in await self._receive(min(free, _MAX_RECEIVE)):
                handler = asyncio.create_task(self._handlers.run_async(message))
                job = asyncio.create_task(self._supervise(message, handler))
                self._jobs[job] = handler
                job.add_done_callback(self._jobs.pop)

    async def _receive(self, count: int) -> list[Message]:
        body = {"max": count, "lease_seconds": self._lease_seconds, "wait_seconds": _POLL_SECONDS}
        try:
            batch = await self._transport.run(
                Call("POST", path("services", self._service, "receive"), body, wait=_POLL_SECONDS)
            )
        except HubError as error:
            if error.status and error.status < 500 and error.status not in (408, 429):
                raise
            logger.warning("cannot receive messages; retrying: %s", error)
            await asyncio.sleep(_POLL_SECONDS)
            return []
        return [from_envelope(envelope) for envelope in batch["messages"]]

    async def _supervise(self, message: Message, handler: asyncio.Task[str]) -> None:
        lease = asyncio.create_task(self._keep_lease(message))
        try:
            await asyncio.wait([handler])
        finally:
            lease.cancel()
        try:
            if handler.cancelled():
                await self._nack(message, Retry("the consumer is shutting down", after=0))
            elif error := handler.exception():
                await self._nack(message, error)
            else:
                await self._ack(message, handler.result())
        except HubError as failure:
            logger.warning(
                "the hub did not take the result of %s, which may arrive again: %s", message.id, failure
            )

    async def _keep_lease(self, message: Message) -> None:
        interval = self._lease_seconds / 3
        body = {"attempt": message.attempt, "seconds": self._lease_seconds}
        delay = interval
        while True:
            await asyncio.sleep(delay)
            delay = interval
            try:
                await self._transport.run(
                    Call("POST", path("messages", message.id, "extend"), body, timeout=2 * interval)
                )
            except HubError as error:
                # The handler goes on, because a late ack still counts.
                logger.warning("cannot extend the lease of %s, which may arrive again: %s", message.id, error)
                if error.code == MESSAGE_CONFLICT:
                    return
                delay = min(interval, _EXTEND_RETRY_SECONDS)

    async def _ack(self, message: Message, reply: str) -> None:
        is_too_large = len(reply.encode()) > _MAX_REPLY_BYTES
        # A saga drops a long reply anyway, and would take a rejection to mean that the step is not done.
        if reply == NO_REPLY or (is_too_large and message.saga):
            await self._ack_in_batch(message)
        elif is_too_large:
            await self._nack(message, Reject("the handler succeeded, but its reply is over 64 KiB"))
        else:
            target = path("messages", message.id, "ack")
            await self._post_ack(target, {"reply": json.loads(reply)}, {"attempt": message.attempt})

    async def _post_ack(self, target: str, body: dict[str, Any], attempts: dict[str, Any]) -> Any:
        try:
            return await self._transport.run(Call("POST", target, body | attempts))
        except HubError as error:
            # A hub before 0.4 refuses the field.
            if not any(field["pointer"].removeprefix("/") in attempts for field in error.errors):
                raise
        return await self._transport.run(Call("POST", target, body))

    async def _ack_in_batch(self, message: Message) -> None:
        """Sends at once, or with all that finish while the previous batch is in flight."""
        ack = (message.id, message.attempt)
        self._pending_acks.add(ack)
        async with self._ack_lock:
            if ack not in self._pending_acks:
                return
            ids, attempts = zip(*self._pending_acks, strict=True)
            self._pending_acks.clear()
            response = await self._post_ack("/messages/ack", {"ids": ids}, {"attempts": attempts})
        for acked, result in zip(ids, response["results"], strict=True):
            if "code" in result:
                logger.warning("the hub refused the ack of %s: %s", acked, result["detail"])

    async def _nack(self, message: Message, error: BaseException) -> None:
        body: dict[str, Any] = {"attempt": message.attempt, "reject": isinstance(error, Reject)}
        if isinstance(error, Reject | Retry):
            body["reason"] = (
                str(error).encode(errors="replace").decode().replace("\0", "")[:_MAX_REASON_CHARS]
            )
        else:
            logger.error("the handler of %s failed", message.id, exc_info=error)
            body["reason"] = f"the handler raised {type(error).__name__}"
        if isinstance(error, Retry) and error.after is not None:
            body["delay_seconds"] = math.ceil(min(max(error.after, 0), _MAX_DELAY_SECONDS))
        await self._transport.run(Call("POST", path("messages", message.id, "nack"), body))


async def _finish(tasks: list[asyncio.Task[None]], timeout: float) -> None:
    """Waits for the tasks, and cancels those that take too long."""
    if tasks:
        await asyncio.wait(tasks, timeout=timeout)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


@contextmanager
def _stop_on_signal() -> Iterator[StopEvent]:
    """An event that SIGTERM and SIGINT set, unless the application handles SIGTERM itself."""
    stop = threading.Event()
    is_unhandled = (
        threading.current_thread() is threading.main_thread()
        and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    )
    numbers = (signal.SIGTERM, signal.SIGINT) if is_unhandled else ()
    previous = {number: signal.signal(number, lambda *_: stop.set()) for number in numbers}
    try:
        yield stop
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
