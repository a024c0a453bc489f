"""Runs calls over HTTP."""

import asyncio
import time
from typing import Any

import httpx

from ._calls import Call
from ._config import Config
from ._failover import Failover

# Requests that wait for a reply must not use up the connections of the others.
_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=20)


class Transport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._http = httpx.Client(verify=config.ssl_context(), limits=_LIMITS)

    def run(self, call: Call) -> Any:
        failover = Failover(self._config, call)
        while True:
            try:
                delay = failover.on_response(self._http.send(failover.request()))
            except httpx.RequestError as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover.result
            time.sleep(delay)

    def close(self) -> None:
        self._http.close()


class AsyncTransport:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._http = httpx.AsyncClient(verify=config.ssl_context(), limits=_LIMITS)

    async def run(self, call: Call) -> Any:
        failover = Failover(self._config, call)
        while True:
            try:
                delay = failover.on_response(await self._http.send(failover.request()))
            except httpx.RequestError as error:
                delay = failover.on_error(error)
            if delay is None:
                return failover.result
            await asyncio.sleep(delay)

    async def aclose(self) -> None:
        await self._http.aclose()
