import pytest

from message_hub.testing import HubServer


@pytest.fixture(scope="module")
def server():
    with HubServer() as server:
        yield server


@pytest.fixture(scope="module")
def hub(server):
    return server.client("tester")
