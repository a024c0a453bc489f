"""Runs calls over HTTP. Each process, and each event loop in it, has its own connections."""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Generic, TypeVar
from urllib.request import getproxies

import httpx

from ._calls import Call
from ._config import Config, TokenError
from ._failover import Failover
from ._handler_sends import Send
from ._proxies import proxy_for
from ._runtime import PerProcess
from ._tracing import producer_span

ClientT = TypeVar("ClientT", httpx.Client, httpx.AsyncClient)

# Requests that wait for a reply must not use up the connections of the others.
_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=20)


class _Clients(Generic[ClientT]):
    """One client for each node. The fixture `hub_server` can add a node later."""

    def __init__(self, create: Callable[[str], ClientT], urls: Sequence[str]) -> None:
        self._create: Callable[[str], ClientT] = create
        self._by_url: dict[str, ClientT] = {url: create(url) for url in urls}

    def get(self, url: str) -> ClientT:
        return self._by_url.get(url) or self._by_url.setdefault(url, self._create(url))

    def __iter__(self) -> Iterator[ClientT]:
        return iter(list(self._by_url.values()))


def _client_factory(client_type: type[ClientT], config: Config) -> Callable[[], _Clients[ClientT]]:
    verify = config.ssl_context()
    # The token of `dev` must not pass through a proxy.
    proxies = {} if config.dev else getproxies()

    def create(url: str) -> ClientT:
        proxy = proxy_for(httpx.URL(url), proxies)
        return client_type(verify=verify, limits=_LIMITS, proxy=proxy, trust_env=False)

    return lambda: _Clients(create, config.urls)


class Transport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._clients = PerProcess(_client_factory(httpx.Client, config))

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
        clients = self._clients.get()
        while True:
            try:
                delay = failover.on_response(clients.get(failover.url).send(failover.request()))
            except (httpx.RequestError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover
            time.sleep(delay)

    def close(self) -> None:
        for client in self._clients.get():
            client.close()


class AsyncTransport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._create_clients = _client_factory(httpx.AsyncClient, config)
        self._by_loop: PerProcess[dict[asyncio.AbstractEventLoop, _Clients[httpx.AsyncClient]]] = PerProcess(
            dict
        )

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
        clients = self._clients()
        while True:
            try:
                delay = failover.on_response(await clients.get(failover.url).send(failover.request()))
            except (httpx.RequestError, TokenError) as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover
            await asyncio.sleep(delay)

    async def aclose(self) -> None:
        for client in self._clients():
            await client.aclose()

    def _clients(self) -> _Clients[httpx.AsyncClient]:
        by_loop, loop = self._by_loop.get(), asyncio.get_running_loop()
        if loop not in by_loop:
            # The garbage collector closes the sockets of a loop that has ended.
            for other in list(by_loop):
                if other.is_closed():
                    by_loop.pop(other, None)
            by_loop[loop] = self._create_clients()
        return by_loop[loop]
