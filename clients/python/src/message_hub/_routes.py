"""How a client reaches its nodes: through which proxy, and trusting which authorities."""

import os
import ssl
from functools import cached_property
from pathlib import Path
from typing import NamedTuple
from urllib.request import getproxies

from ._config import Config
from ._proxies import proxy_for


class Route(NamedTuple):
    proxy: str | None
    # `None` if neither the node nor its proxy speaks TLS.
    tls: ssl.SSLContext | None


class Routes:
    def __init__(self, config: Config) -> None:
        self._ca_file = Path(config.ca_file).expanduser().resolve(strict=True) if config.ca_file else None
        # The token of `dev` must not pass through a proxy.
        self._proxies = {} if config.dev else getproxies()
        # Now, so that a wrong setting fails when the client is created.
        self._by_node = {node: self._find(node) for node in config.urls}

    def get(self, node: str) -> Route:
        """The fixture `hub_server` can add a node later."""
        return self._by_node.get(node) or self._by_node.setdefault(node, self._find(node))

    def _find(self, node: str) -> Route:
        proxy = proxy_for(node, self._proxies)
        has_tls = any(url.startswith("https:") for url in (node, proxy or ""))
        return Route(proxy, self._tls if has_tls else None)

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        """Only on demand, because it takes tens of milliseconds to load the public authorities."""
        import certifi

        if file := os.environ.get("SSL_CERT_FILE"):
            context = ssl.create_default_context(cafile=file)
        elif folder := os.environ.get("SSL_CERT_DIR"):
            context = ssl.create_default_context(capath=folder)
        else:
            context = ssl.create_default_context(cafile=certifi.where())

        if self._ca_file:
            context.load_verify_locations(self._ca_file)
        return context
