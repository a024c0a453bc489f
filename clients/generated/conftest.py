import os
from pathlib import Path

import pytest

from message_hub.testing import HubServer


@pytest.fixture
def server():
    with HubServer() as server:
        yield server


@pytest.fixture(scope="session")
def libraries():
    """Where .ci/generated has put the generator and Debian's packages."""
    return Path(os.environ["HUB_LIBRARIES"])
