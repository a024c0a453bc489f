"""The hub for tests that run in an event loop."""

import asyncio
import os
from contextlib import AsyncExitStack
from uuid import UUID

from typing_extensions import Self

from .._async_client import AsyncHub
from .._receiver import Receiver
from .._runtime import in_thread
from ..types import SagaView
from ._failures import AsyncWatchingTransport
from ._server import HubServer


class AsyncHubServer:
    """Uses a `HubServer` from an event loop, in which async handlers run, too."""

    def __init__(self, server: HubServer) -> None:
        self.url, self.token, self.env = server.url, server.token, server.env
        self._server = server
        self._cleanup = AsyncExitStack()

    def client(self, service: str) -> AsyncHub:
        """A client that is closed with this object."""
        client = AsyncHub(service, url=self.url, token=self.token)
        client._transport = AsyncWatchingTransport(client._config, self._server._failures)
        self._cleanup.push_async_callback(client.aclose)
        return client

    def consume(self, service: str, receiver: Receiver, *, raise_errors: bool = True) -> None:
        """Like `HubServer.consume`, but raises the errors of handlers by default."""
        if raise_errors:
            self._server._watch(receiver)

        stop = asyncio.Event()
        consumer = asyncio.create_task(self.client(service).consume(receiver, stop=stop))
        self._cleanup.push_async_callback(lambda: consumer)
        self._cleanup.callback(stop.set)

    def relay(self, database_url: str | os.PathLike[str], *, sender: str = "test") -> None:
        """Like `HubServer.relay`."""
        self._server.relay(database_url, sender=sender)

    async def run(self, *arguments: str | os.PathLike[str]) -> str:
        """Like `HubServer.run`."""
        return await in_thread(lambda: self._server.run(*arguments))

    async def signal_saga(
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        value: object = None,
        reject: str | None = None,
        sender: str | None = None,
        timeout: float = 30,
    ) -> SagaView:
        """Like `HubServer.signal_saga`."""
        return await in_thread(
            lambda: self._server.signal_saga(
                step, key=key, id=id, value=value, reject=reject, sender=sender, timeout=timeout
            )
        )

    async def abort_saga(
        self,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        sender: str | None = None,
        timeout: float = 30,
    ) -> SagaView:
        """Like `HubServer.abort_saga`."""
        return await in_thread(
            lambda: self._server.abort_saga(key=key, id=id, sender=sender, timeout=timeout)
        )

    async def expire_wait(
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        sender: str | None = None,
        timeout: float = 30,
    ) -> SagaView:
        """Like `HubServer.expire_wait`."""
        return await in_thread(
            lambda: self._server.expire_wait(step, key=key, id=id, sender=sender, timeout=timeout)
        )

    async def wait_until_idle(self, timeout: float = 30) -> None:
        """Like `HubServer.wait_until_idle`."""
        await in_thread(lambda: self._server.wait_until_idle(timeout))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._cleanup.aclose()
