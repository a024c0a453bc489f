"""The pytest fixtures `hub_server` and `async_hub_server`."""

from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack

import pytest

from ._config import redirecting_clients
from .testing import AsyncHubServer, HubServer

try:
    from pytest_asyncio import fixture as async_fixture
except ImportError:
    # The plugin of AnyIO runs plain fixtures.
    from pytest import fixture as async_fixture  # type: ignore[no-redef]


@pytest.fixture
def hub_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[HubServer]:
    """An empty hub for one test. MESSAGE_HUB_URL and MESSAGE_HUB_TOKEN point at it.

    So do the clients without a `url` that exist already, such as one that the application creates at import.
    """
    # The redirection ends last, because handlers may send until the hub's consumers have stopped.
    with ExitStack() as redirection, HubServer() as server:
        redirection.enter_context(redirecting_clients(server.url, server.token))
        for name, value in server.env.items():
            monkeypatch.setenv(name, value)
        yield server


@async_fixture
async def async_hub_server(hub_server: HubServer) -> AsyncIterator[AsyncHubServer]:
    """`hub_server` for an async test. Handlers run in the test's event loop."""
    async with AsyncHubServer(hub_server) as server:
        yield server
