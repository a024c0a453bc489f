"""Pulls messages, and runs their handlers.

It calls the hub from a thread and an event loop of its own. So leases stay alive whatever handlers do with
the application's loop and its executor.
"""

import asyncio
import threading
from collections.abc import Callable
from contextlib import aclosing, closing, nullcontext

from ._check_backs import poll_check_backs
from ._config import Config
from ._dispatcher import Dispatcher
from ._fetcher import Fetcher
from ._leases import Leases
from ._pacing import Pacer
from ._receiver import Receiver
from ._runtime import submit
from ._signals import stop_on_signal
from ._tracing import untraced
from ._transport import AsyncTransport

# As many as one `receive` returns.
_MAX_CONCURRENCY = 1000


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
        dispatcher = Dispatcher(
            self._receiver._handlers,
            Pacer(self._concurrency, self._lease_seconds),
            Fetcher(self._config, self._transport, self._service, self._lease_seconds),
            Leases(self._transport, self._lease_seconds),
            loop,
            is_stopping,
        )
        async with aclosing(self._transport), aclosing(dispatcher):
            if database := self._receiver._database:
                with untraced():
                    dispatcher.start_task(poll_check_backs(self._transport, self._service, database, loop))
            await dispatcher.run(shutdown_timeout)
