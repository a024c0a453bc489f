"""Sends an instance's heartbeats from a background thread."""

import logging
import threading
from contextlib import closing
from dataclasses import replace

from . import _calls
from ._calls import Call
from ._config import Config
from ._errors import HEARTBEAT_NOT_EXPECTED, HEARTBEAT_UNKNOWN, NO_SERVICE, HubError
from ._transport import Transport
from .types import RegisteredView

logger = logging.getLogger("message_hub")


class Heartbeats:
    def __init__(self, config: Config) -> None:
        self._config = config
        self._stopped = threading.Event()

    def start(self, registration: Call, registered: RegisteredView) -> None:
        """Replaces the heartbeats of an earlier registration."""
        if heartbeat := _calls.heartbeat(registered, registration.body["url"]):
            self.stop()
            self._stopped = threading.Event()
            arguments = (*heartbeat, registration, self._stopped)
            threading.Thread(
                target=self._run, args=arguments, name="message-hub-heartbeats", daemon=True
            ).start()

    def stop(self) -> None:
        self._stopped.set()

    def _run(self, heartbeat: Call, interval: float, registration: Call, stopped: threading.Event) -> None:
        # A copy, so that the heartbeats of a test never register the service at another hub.
        with closing(Transport(replace(self._config))) as transport:
            while not stopped.wait(interval):
                try:
                    _send(transport, heartbeat, registration)
                except Exception as error:
                    logger.warning("a heartbeat failed: %s", error)


def _send(transport: Transport, heartbeat: Call, registration: Call) -> None:
    try:
        transport.run(heartbeat)
    except HubError as error:
        if error.code in (HEARTBEAT_UNKNOWN, NO_SERVICE):
            transport.run(replace(registration, key=_calls.new_key()))
        elif error.code != HEARTBEAT_NOT_EXPECTED:
            raise
