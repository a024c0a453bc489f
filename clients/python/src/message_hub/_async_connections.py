"""HTTP for asyncio, with aiohttp. That is slow to import, so a program that only blocks never loads this."""

import asyncio
import io
import math
import os
import weakref
from contextlib import suppress
from typing import Any

import aiohttp
from aiohttp.connector import Connection
from urllib3.util import wait_for_read

from ._routes import Routes
from ._wire import CONNECT_SECONDS, KEEP_ALIVE_SECONDS, NoResponseError, NotSentError, Request, Response

_ERRORS = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError, asyncio.TimeoutError)
# The write of a smaller body never waits for the node.
_BUFFERED_BYTES = 32 << 10
# aiohttp warns of a larger body unless it can read it in parts.
_WHOLE_BYTES = 1 << 20


class _Connector(aiohttp.TCPConnector):
    def __init__(self) -> None:
        # No limit: requests that wait for a reply must not use up the connections of the others.
        super().__init__(
            limit=0,
            keepalive_timeout=KEEP_ALIVE_SECONDS,
            resolver=aiohttp.ThreadedResolver(),
            use_dns_cache=False,
        )
        self._pid = os.getpid()
        self._used: weakref.WeakSet[Any] = weakref.WeakSet()

    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        while True:
            try:
                connection = await super().connect(*arguments, **options)
            except _ERRORS as error:
                raise NotSentError(error) from error

            if not self._is_stale(connection):
                return connection
            connection.close()

    def _is_stale(self, connection: Connection) -> bool:
        """Whether the node has closed an idle connection. A loop that was busy has not noticed that yet."""
        if connection.protocol not in self._used:
            self._used.add(connection.protocol)
            return False
        socket = connection.transport.get_extra_info("socket") if connection.transport else None
        return socket is None or wait_for_read(socket, timeout=0)

    def __del__(self, *_: object) -> None:
        """Unlike aiohttp's, it logs nothing, and leaves the event loop of a parent process alone."""
        if os.getpid() == self._pid and not self.closed:
            # The garbage collector closes the sockets of a loop that has ended.
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(lambda: self._close(abort_ssl=True))


class AsyncConnections:
    """The connections of one event loop. A program need not close them."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._session = aiohttp.ClientSession(
            connector=_Connector(),
            cookie_jar=aiohttp.DummyCookieJar(),
            skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type"),
            middlewares=(_without_repeat,),
        )
        # A session without its connector does not complain of being left open.
        weakref.finalize(self, self._session.detach)

    async def exchange(self, request: Request) -> Response:
        proxy, tls = self._routes.get(request.node)
        body = request.body or b""
        timeout = aiohttp.ClientTimeout(
            connect=min(request.timeout, CONNECT_SECONDS),
            sock_read=request.timeout,
            # aiohttp has no timeout for writes.
            total=request.timeout if len(body) > _BUFFERED_BYTES else None,
            ceil_threshold=math.inf,
        )
        try:
            async with self._session.request(
                request.method,
                request.url,
                data=io.BytesIO(body) if len(body) > _WHOLE_BYTES else request.body,
                headers=request.headers,
                allow_redirects=False,
                proxy=proxy,
                ssl=tls or True,
                timeout=timeout,
            ) as response:
                content = await response.read()
        except _ERRORS as error:
            raise NoResponseError(error) from error
        return Response.parse(response.status, response.headers, content)

    async def aclose(self) -> None:
        await self._session.close()


async def _without_repeat(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """aiohttp would repeat a PUT or DELETE whose connection breaks, and hide that it may have succeeded."""
    try:
        return await send(request)
    except aiohttp.ClientConnectionError as error:
        raise NoResponseError(error) from error
