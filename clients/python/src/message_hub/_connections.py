"""Blocking HTTP, with urllib3."""

import threading
import time
from collections import defaultdict, deque
from http.client import HTTPException
from urllib.parse import unquote, urlsplit

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import HTTPError

from ._routes import Routes
from ._wire import CONNECT_SECONDS, KEEP_ALIVE_SECONDS, NoResponseError, NotSentError, Request, Response

_MAX_IDLE = 20
_NO_RETRIES = urllib3.Retry(False)


class _Connection(HTTPConnection):
    def connect(self) -> None:
        """urllib3 raises the same errors for a handshake as for a response, and has one timeout for both."""
        timeout = self.timeout
        assert isinstance(timeout, int | float)
        self.timeout = min(timeout, CONNECT_SECONDS)
        try:
            super().connect()
        except (HTTPError, HTTPException, OSError, ValueError) as error:
            raise NotSentError(error.__cause__ or error) from error

        self.timeout = timeout
        assert self.sock
        self.sock.settimeout(timeout)


class _TlsConnection(_Connection, HTTPSConnection):
    pass


class Connections:
    """The connections of one process. Threads share them.

    Each has a pool of its own, because a pool of urllib3 keeps idle connections for ever, and logs a warning
    whenever more are in use than it keeps.
    """

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._lock = threading.Lock()
        # For each node, with the time of the last use, oldest first.
        self._idle: defaultdict[str, deque[tuple[urllib3.HTTPConnectionPool, float]]] = defaultdict(deque)
        self.is_closed = False

    def exchange(self, request: Request) -> Response:
        pool = self._take(request.node) or self._open(request.node)
        # A proxy gets the whole URL, unless it only provides a tunnel.
        is_forwarded = pool.proxy is not None and request.node.startswith("http:")
        target = request.url if is_forwarded else "/" + request.url.split("/", 3)[3]
        try:
            response = pool.urlopen(
                request.method,
                target,
                request.body,
                request.headers,
                retries=_NO_RETRIES,
                redirect=False,
                assert_same_host=False,
                timeout=request.timeout,
            )
        except HTTPError as error:
            raise NoResponseError(error.__context__ or error) from error
        finally:
            self._give_back(request.node, pool)
        return Response.parse(response.status, response.headers, response.data)

    def close(self) -> None:
        """From now on, each connection is closed after its exchange."""
        with self._lock:
            self.is_closed = True
            for idle in self._idle.values():
                while idle:
                    idle.pop()[0].close()

    def _take(self, node: str) -> urllib3.HTTPConnectionPool | None:
        with self._lock:
            idle, oldest = self._idle[node], time.monotonic() - KEEP_ALIVE_SECONDS
            while idle and idle[0][1] < oldest:
                idle.popleft()[0].close()
            return idle.pop()[0] if idle else None

    def _give_back(self, node: str, pool: urllib3.HTTPConnectionPool) -> None:
        with self._lock:
            if self.is_closed or len(self._idle[node]) == _MAX_IDLE:
                pool.close()
            else:
                self._idle[node].append((pool, time.monotonic()))

    def _open(self, node: str) -> urllib3.HTTPConnectionPool:
        proxy, tls = self._routes.get(node)
        if proxy is None:
            manager = urllib3.PoolManager(ssl_context=tls)
        else:
            proxy_tls = tls if proxy.startswith("https:") else None
            manager = urllib3.ProxyManager(
                proxy, proxy_headers=_credentials(proxy), proxy_ssl_context=proxy_tls, ssl_context=tls
            )

        pool = manager.connection_from_url(node)
        pool.ConnectionCls = _TlsConnection if pool.scheme == "https" else _Connection
        return pool


def _credentials(proxy: str) -> dict[str, str]:
    url = urlsplit(proxy)
    if url.username is None:
        return {}
    return urllib3.make_headers(proxy_basic_auth=f"{unquote(url.username)}:{unquote(url.password or '')}")
