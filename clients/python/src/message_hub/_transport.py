"""Runs calls over HTTP. Each process, and each event loop in it, has its own connections."""

import asyncio
import time
from functools import partial
from typing import TYPE_CHECKING, Any

from ._calls import Call
from ._config import Config, TokenError
from ._connections import Connections
from ._failover import Failover
from ._handler_sends import Send
from ._routes import Routes
from ._runtime import PerProcess
from ._tracing import producer_span
from ._wire import NoResponseError

if TYPE_CHECKING:
    from ._async_connections import AsyncConnections


class Transport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._connections = PerProcess(partial(Connections, Routes(config)))

    def run(self, call: Call) -> Any:
        with producer_span(call.destination, call.message_type) as record:
            return record(self._run(call).result)

    def send(self, call: Call) -> Any:
        """Like `run`, for a call that the retry of a handler must not double."""
        send = Send(call)
        with producer_span(call.destination, call.message_type) as record:
            while True:
                with send.next_call() as keyed:
                    done = self._run(keyed)
                if send.is_done(done.result, done.is_repeat):
                    return record(done.result)

    def _run(self, call: Call) -> Failover:
        failover = Failover(self._config, call)
        connections = self._connections.get()
        while True:
            try:
                delay = failover.on_response(connections.exchange(failover.request()))
            except (NoResponseError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover
            time.sleep(delay)

    def close(self) -> None:
        self._connections.get().close()


class AsyncTransport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._routes = Routes(config)
        self._by_loop: PerProcess[dict[asyncio.AbstractEventLoop, AsyncConnections]] = PerProcess(dict)

    async def run(self, call: Call) -> Any:
        with producer_span(call.destination, call.message_type) as record:
            return record((await self._run(call)).result)

    async def send(self, call: Call) -> Any:
        """Like `Transport.send`."""
        send = Send(call)
        with producer_span(call.destination, call.message_type) as record:
            while True:
                with send.next_call() as keyed:
                    done = await self._run(keyed)
                if send.is_done(done.result, done.is_repeat):
                    return record(done.result)

    async def _run(self, call: Call) -> Failover:
        failover = Failover(self._config, call)
        connections = self._connections()
        while True:
            try:
                delay = failover.on_response(await connections.exchange(failover.request()))
            except (NoResponseError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover
            await asyncio.sleep(delay)

    async def aclose(self) -> None:
        await self._connections().aclose()

    def _connections(self) -> "AsyncConnections":
        by_loop, loop = self._by_loop.get(), asyncio.get_running_loop()
        if loop not in by_loop:
            from ._async_connections import AsyncConnections

            for other in list(by_loop):
                if other.is_closed():
                    by_loop.pop(other, None)
            by_loop[loop] = AsyncConnections(self._routes)
        return by_loop[loop]
