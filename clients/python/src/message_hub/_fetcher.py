"""The call with which a consumer reports results and receives messages, and what its failures mean."""

import asyncio
import logging
import time

from ._calls import Call, path
from ._config import Config
from ._errors import HubError
from ._json import Encoded, dump_bytes
from ._message import Message, from_envelope
from ._pacing import Fetch
from ._reports import log_lost, log_refusals
from ._tracing import untraced
from ._transport import AsyncTransport

logger = logging.getLogger("message_hub")

# Short, because a shutdown waits for the last poll: cancelling it could drop leased messages.
_POLL_SECONDS = 2
# After an outage, leases last only ten more seconds.
_REPORT_RETRY_SECONDS = 1

_BODY = b'{"max":%d,"ahead":%d,"lease_seconds":%b,"wait_seconds":%d,"results":[%b]}'


class Fetcher:
    def __init__(self, config: Config, transport: AsyncTransport, service: str, lease_seconds: int) -> None:
        self._config = config
        self._transport = transport
        self._path = path("services", service, "receive")
        self._lease_seconds = dump_bytes(lease_seconds)
        self._has_received = False
        self._refused_since: float | None = None

    async def fetch(self, fetch: Fetch) -> list[Message]:
        wait = 0 if fetch.reports else _POLL_SECONDS
        results = b",".join(report.body for report in fetch.reports)
        body = Encoded(_BODY % (fetch.max, fetch.ahead, self._lease_seconds, wait, results))
        # A new consumer may have the fix for the messages that failed, so the hub retries them now.
        headers = {} if self._has_received else {"Hub-Consumer-Started": "true"}
        with untraced():
            response = await self._transport.run(Call("POST", self._path, body, wait=wait, headers=headers))

        log_refusals(fetch.reports, response.get("results", []))
        messages = [from_envelope(envelope) for envelope in response["messages"]]
        self._has_received, self._refused_since = True, None
        return messages

    def is_refusal(self, error: Exception) -> bool:
        """Whether the hub itself, and not a proxy, says that the call is wrong."""
        if not isinstance(error, HubError) or error.code is None or error.status is None:
            return False
        if self._has_received and self._config.awaits_renewal(error):
            return False
        return error.status < 500 and error.status not in (408, 429)

    async def recover(self, fetch: Fetch, error: Exception) -> None:
        """Pauses after a failed call, or raises its error if the consumer must end.

        At the start, a refusal is a wrong setting. Later, a token or registration may return.
        """
        if self.is_refusal(error):
            log_lost(fetch.reports, error)
            self._refused_since = self._refused_since or time.monotonic()
            if not self._has_received or time.monotonic() - self._refused_since > self._config.timeout:
                raise error
        else:
            self._refused_since = None

        action = "receive messages or report results" if fetch.reports else "receive messages"
        logger.warning("cannot %s; retrying: %s", action, error)
        await asyncio.sleep(_REPORT_RETRY_SECONDS if fetch.reports else _POLL_SECONDS)
