"""The pytest fixture `hub_server`."""

from collections.abc import Iterator

import pytest

from .testing import HubServer


@pytest.fixture
def hub_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[HubServer]:
    """An empty hub for one test. MESSAGE_HUB_URL and MESSAGE_HUB_TOKEN point at it."""
    with HubServer() as server:
        for name, value in server.env.items():
            monkeypatch.setenv(name, value)
        yield server
