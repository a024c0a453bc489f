"""Adds a receiver to an application of FastAPI or Starlette."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Any

from starlette.applications import Starlette

from ._consumer import Consumer
from ._receiver import Receiver

__all__ = ["consume", "mount"]

logger = logging.getLogger("message_hub")

_RESTART_SECONDS = 5


def mount(app: Starlette, receiver: Receiver, path: str = "/hub") -> None:
    """Answers the hub's calls below `path`."""

    @asynccontextmanager
    async def maintaining() -> AsyncIterator[None]:
        maintenance = receiver._maintain_for_push(asyncio.get_running_loop())
        try:
            yield
        finally:
            if maintenance:
                maintenance.close()

    app.mount(path, receiver.asgi())
    _extend_lifespan(app, maintaining)


def consume(
    app: Starlette,
    receiver: Receiver,
    *,
    concurrency: int = 10,
    lease_seconds: int = 30,
    shutdown_timeout: float = 20,
) -> None:
    """Pulls the messages of the receiver's `hub` while the application runs. See `Hub.consume`."""
    hub = receiver._require_hub()
    hub._is_sender_checked |= receiver._database is not None
    create_consumer = partial(Consumer, hub._config, hub.service, receiver, concurrency, lease_seconds)

    async def run(consumer: Consumer, stop: asyncio.Event) -> None:
        while not stop.is_set():
            try:
                await consumer.run(stop, shutdown_timeout)
            except Exception as error:
                # The server goes on, so no supervisor would restart the consumer.
                logger.error("cannot consume; retrying in %d s: %s", _RESTART_SECONDS, error)
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(stop.wait(), _RESTART_SECONDS)
                consumer = create_consumer()

    @asynccontextmanager
    async def consuming() -> AsyncIterator[None]:
        stop = asyncio.Event()
        task = asyncio.create_task(run(create_consumer(), stop))
        try:
            yield
        finally:
            stop.set()
            await task

    _extend_lifespan(app, consuming)


def _extend_lifespan(app: Starlette, inner: Callable[[], AbstractAsyncContextManager[None]]) -> None:
    """`inner` begins after the application's own startup, and ends before its shutdown."""
    outer = app.router.lifespan_context

    @asynccontextmanager
    async def lifespan(app: Starlette) -> AsyncIterator[Any]:
        async with outer(app) as state, inner():
            yield state

    app.router.lifespan_context = lifespan
