"""Runs calls over HTTP. Each process, and each event loop in it, has its own connections and queue.

A closed transport refuses new calls. Those in progress go on, because their callers need their outcomes.
"""

import asyncio
import time
from collections.abc import Awaitable
from functools import partial
from typing import Any

from ._calls import Call
from ._config import Config, TokenError
from ._connections import Connections
from ._failover import Failover
from ._handler_sends import Send
from ._mergers import AsyncMerger, Merger
from ._merging import is_mergeable
from ._routes import Routes
from ._runtime import PerProcess
from ._tracing import producer_span
from ._wire import NoResponseError, Request, Response

_CLOSED = "the client is closed"


class _Link:
    def __init__(self, routes: Routes) -> None:
        self.connections = Connections(routes)
        self._merger = Merger(self.connections.exchange)

    def exchange(self, request: Request, may_merge: bool) -> Response:
        return (self._merger if may_merge and is_mergeable(request) else self.connections).exchange(request)


class _AsyncLink:
    """A call enters it, which keeps the connections open."""

    def __init__(self, routes: Routes) -> None:
        from ._async_connections import AsyncConnections

        self._connections = AsyncConnections(routes)
        self._merger = AsyncMerger(self._connections.exchange)
        self._calls = 0
        self._is_closed = False

    async def __aenter__(self) -> None:
        if self._is_closed:
            raise RuntimeError(_CLOSED)
        self._calls += 1

    async def __aexit__(self, *_: object) -> None:
        self._calls -= 1
        if self._is_closed:
            await self.aclose()

    def exchange(self, request: Request, may_merge: bool) -> Awaitable[Response]:
        return (self._merger if may_merge and is_mergeable(request) else self._connections).exchange(request)

    async def aclose(self) -> None:
        self._is_closed = True
        if self._calls == 0:
            await self._connections.aclose()


class Transport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._link = PerProcess(partial(_Link, Routes(config)))

    def run(self, call: Call) -> Any:
        with producer_span(call.destination, call.message_type) as record:
            return record(self._run(call, may_merge=False).result)

    def send(self, call: Call) -> Any:
        """Like `run`, for a call that the retry of a handler must not double. Single messages merge."""
        send = Send(call)
        with producer_span(call.destination, call.message_type) as record:
            while True:
                with send.next_call() as keyed:
                    done = self._run(keyed, may_merge=True)
                if send.is_done(done.result, done.is_repeat):
                    return record(done.result)

    def _run(self, call: Call, *, may_merge: bool) -> Failover:
        failover = Failover(self._config, call)
        link = self._link.get()
        if link.connections.is_closed:
            raise RuntimeError(_CLOSED)

        while True:
            try:
                delay = failover.on_response(link.exchange(failover.request(), may_merge))
            except (NoResponseError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover
            time.sleep(delay)

    def close(self) -> None:
        self._link.get().connections.close()


class AsyncTransport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._routes = Routes(config)
        self._by_loop: PerProcess[dict[asyncio.AbstractEventLoop, _AsyncLink]] = PerProcess(dict)

    async def run(self, call: Call) -> Any:
        with producer_span(call.destination, call.message_type) as record:
            return record((await self._run(call, may_merge=False)).result)

    async def send(self, call: Call) -> Any:
        """Like `Transport.send`."""
        send = Send(call)
        with producer_span(call.destination, call.message_type) as record:
            while True:
                with send.next_call() as keyed:
                    done = await self._run(keyed, may_merge=True)
                if send.is_done(done.result, done.is_repeat):
                    return record(done.result)

    async def _run(self, call: Call, *, may_merge: bool) -> Failover:
        # First, so that the import of aiohttp does not count against the timeout.
        link = self._link()
        failover = Failover(self._config, call)
        async with link:
            while True:
                try:
                    delay = failover.on_response(await link.exchange(failover.request(), may_merge))
                except (NoResponseError, TokenError) as error:
                    delay = failover.on_error(error)
                if delay is None:
                    return failover
                await asyncio.sleep(delay)

    async def aclose(self) -> None:
        await self._link().aclose()

    def _link(self) -> _AsyncLink:
        by_loop, loop = self._by_loop.get(), asyncio.get_running_loop()
        if loop not in by_loop:
            for other in list(by_loop):
                if other.is_closed():
                    by_loop.pop(other, None)
            by_loop[loop] = _AsyncLink(self._routes)
        return by_loop[loop]
