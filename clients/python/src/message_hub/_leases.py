"""Extends the lease of a handler that takes long."""

import asyncio
import logging
from dataclasses import dataclass

from ._attempt import Attempt
from ._calls import Call, path
from ._errors import MESSAGE_CONFLICT, HubError
from ._transport import AsyncTransport

logger = logging.getLogger("message_hub")

# After an outage, the hub waits only ten seconds for an extension.
_RETRY_SECONDS = 1
_FIRST_WARNING_SECONDS = 300


@dataclass(eq=False)
class Lease:
    message_id: str
    # Rises if the consumer receives the message again while its handler runs.
    attempt: int


class Leases:
    def __init__(self, transport: AsyncTransport, seconds: int) -> None:
        self._transport = transport
        self._seconds = seconds
        self.interval = seconds / 3

    async def keep(self, lease: Lease, attempt: Attempt) -> None:
        """Extends the lease now, and at each interval, until it is cancelled."""
        target = path("messages", lease.message_id, "extend")
        delay = 0.0
        refused = None
        warn_at = _FIRST_WARNING_SECONDS
        while True:
            await asyncio.sleep(delay)
            if attempt.elapsed > warn_at:
                logger.warning("the handler of %s still runs after %d s", lease.message_id, warn_at)
                warn_at *= 2
            if attempt.is_lease_lost:
                delay = min(self.interval, _RETRY_SECONDS)
                continue

            body = {"attempt": lease.attempt, "seconds": self._seconds}
            try:
                extended = await self._transport.run(Call("POST", target, body, timeout=2 * self.interval))
                _note_saga_cause(attempt, extended.get("saga_cause"))
                delay = self.interval
            except Exception as error:
                logger.warning(
                    "cannot extend the lease of %s, which may arrive again: %s", lease.message_id, error
                )
                delay = min(self.interval, _RETRY_SECONDS)
                if _is_taken_or_ended(error):
                    # Only the second refusal counts: the new lease may be on its way to this consumer.
                    attempt.is_lease_lost = refused == lease.attempt
                    refused = body["attempt"]


def _note_saga_cause(attempt: Attempt, cause: str | None) -> None:
    if cause and not attempt.saga_cause:
        attempt.saga_cause = cause
        logger.warning(
            "the saga of %s is to compensate, with the cause %s, and waits for the handler to end",
            attempt.message_id,
            cause,
        )


def _is_taken_or_ended(error: Exception) -> bool:
    if not isinstance(error, HubError) or error.code != MESSAGE_CONFLICT:
        return False
    return error.problem.get("message_status") not in (None, "pending", "retrying")
