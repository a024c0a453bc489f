"""Tests handlers alone, or with the real hub."""

from ._async_server import AsyncHubServer
from ._deliver import deliver, deliver_async
from ._server import HubServer

__all__ = ["AsyncHubServer", "HubServer", "deliver", "deliver_async"]
