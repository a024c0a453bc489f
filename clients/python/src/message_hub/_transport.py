"""Runs calls over HTTP. Each process, and each event loop in it, has its own connections."""

import asyncio
import time
from collections.abc import Callable
from typing import Any, TypeVar
from urllib.request import getproxies

import httpx

from ._calls import Call
from ._config import Config, TokenError
from ._failover import Failover
from ._proxies import proxy_for
from ._runtime import PerProcess
from ._tracing import producer_span

ClientT = TypeVar("ClientT", httpx.Client, httpx.AsyncClient)

# Requests that wait for a reply must not use up the connections of the others.
_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=20)


def _client_factory(client_type: type[ClientT], config: Config) -> Callable[[], list[ClientT]]:
    """A function that creates one client for each node."""
    verify = config.ssl_context()
    proxies = [proxy_for(httpx.URL(url), getproxies()) for url in config.urls]
    return lambda: [
        client_type(verify=verify, limits=_LIMITS, proxy=proxy, trust_env=False) for proxy in proxies
    ]


class Transport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._clients = PerProcess(_client_factory(httpx.Client, config))

    def run(self, call: Call) -> Any:
        with producer_span(call.destination, call.message_type) as record:
            return record(self._run(call))

    def _run(self, call: Call) -> Any:
        failover = Failover(self._config, call)
        clients = self._clients.get()
        while True:
            try:
                delay = failover.on_response(clients[failover.node].send(failover.request()))
            except (httpx.RequestError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover.result
            time.sleep(delay)

    def close(self) -> None:
        for client in self._clients.get():
            client.close()


class AsyncTransport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._create_clients = _client_factory(httpx.AsyncClient, config)
        self._by_loop: PerProcess[dict[asyncio.AbstractEventLoop, list[httpx.AsyncClient]]] = PerProcess(dict)

    async def run(self, call: Call) -> Any:
        with producer_span(call.destination, call.message_type) as record:
            return record(await self._run(call))

    async def _run(self, call: Call) -> Any:
        failover = Failover(self._config, call)
        clients = self._clients()
        while True:
            try:
                delay = failover.on_response(await clients[failover.node].send(failover.request()))
            except (httpx.RequestError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover.result
            await asyncio.sleep(delay)

    async def aclose(self) -> None:
        for client in self._clients():
            await client.aclose()

    def _clients(self) -> list[httpx.AsyncClient]:
        by_loop, loop = self._by_loop.get(), asyncio.get_running_loop()
        if loop not in by_loop:
            # The garbage collector closes the sockets of a loop that has ended.
            for other in list(by_loop):
                if other.is_closed():
                    by_loop.pop(other, None)
            by_loop[loop] = self._create_clients()
        return by_loop[loop]
