"""The settings of a client, from its arguments and the environment."""

import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from urllib.parse import urlsplit
from weakref import WeakSet

from ._dev import DevDiscovery
from ._errors import HubError
from ._padding import clean
from ._tokens import TokenFile, parse_token, token_from_environment

Token = str | Callable[[], str]

_DEFAULT_URL = "http://127.0.0.1:8200"


class TokenError(Exception):
    """The token function or file has failed. Its own error is the cause."""


@dataclass(eq=False)
class Config:
    urls: list[str]
    token: Token | DevDiscovery = field(repr=False)
    timeout: float
    ca_file: str | None
    # The index of the node that is asked first.
    preferred: int = 0

    @classmethod
    def load(
        cls, url: str | Sequence[str] | None, token: Token | None, timeout: float, ca_file: str | None
    ) -> "Config":
        if timeout <= 0:
            raise ValueError("timeout must be more than 0 seconds")

        dev = DevDiscovery.from_environment() if not url and token is None else None
        config = cls(
            urls=_parse_urls(dev.urls() if dev else url or os.environ.get("MESSAGE_HUB_URL", "")),
            token=dev or (token_from_environment() if token is None else token),
            timeout=timeout,
            ca_file=ca_file or clean(os.environ.get("MESSAGE_HUB_CA_FILE", "")) or None,
        )
        if not url:
            _from_environment.add(config)
        return config

    @property
    def dev(self) -> DevDiscovery | None:
        """Set if the client has neither an address nor a token."""
        return self.token if isinstance(self.token, DevDiscovery) else None

    def authorization(self, url: str) -> dict[str, str]:
        """The headers for a request to this node."""
        source = self.token
        if isinstance(source, str):
            return _bearer(source)

        try:
            return _bearer(source.token_for(url) if isinstance(source, DevDiscovery) else source())
        except Exception as error:
            is_own = isinstance(source, TokenFile | DevDiscovery)
            raise TokenError(str(error) if is_own else f"the token function failed: {error}") from error

    def check_token(self) -> None:
        """Raises for a wrong setting: a malformed token, or a file that has never had one."""
        if isinstance(self.token, TokenFile):
            self.token()
        elif isinstance(self.token, str):
            parse_token(self.token)

    def awaits_renewal(self, error: Exception) -> bool:
        """Whether the hub has refused a token that its file may yet replace."""
        return isinstance(self.token, TokenFile) and isinstance(error, HubError) and error.status == 401


_from_environment: WeakSet[Config] = WeakSet()


@contextmanager
def redirecting_clients(url: str, token: str) -> Iterator[None]:
    """Points the existing clients without a `url` of their own at the hub of a test."""
    originals = {config: replace(config) for config in _from_environment}
    for config in originals:
        config.urls = _parse_urls(url)
        config.token = token

    try:
        yield
    finally:
        for config, original in originals.items():
            config.urls = original.urls
            config.token = original.token


def _parse_urls(url: str | Sequence[str]) -> list[str]:
    parts = re.split(r"[,\s]+", url) if isinstance(url, str) else url
    return [_base_url(part) for part in map(clean, parts) if part] or [_DEFAULT_URL]


def _bearer(token: str) -> dict[str, str]:
    token = parse_token(token)
    return {"Authorization": f"Bearer {token}"} if token else {}


def _base_url(text: str) -> str:
    parts = urlsplit(text if "://" in text else f"http://{text}")
    url = parts._replace(netloc=parts.netloc.rpartition("@")[2].lower(), fragment="")
    if url.scheme not in ("http", "https") or not url.hostname or url.port == 0 or url.query:
        raise ValueError(f"the hub's URL must be http://host:port or https://host:port, not {url.geturl()}")
    return url.geturl().rstrip("/").removesuffix("/api/v1")
