"""The calls with which a consumer extends and ends its leases."""

import asyncio
import logging
from dataclasses import dataclass
from typing import Any

from ._attempt import Attempt
from ._calls import Call, path
from ._config import Config
from ._errors import MESSAGE_CONFLICT, HubError
from ._json import loads
from ._outcome import DROPPED_REPLY, NO_REPLY, Failure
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
    def __init__(self, config: Config, transport: AsyncTransport, seconds: int) -> None:
        self._config = config
        self._transport = transport
        self._seconds = seconds
        self._pending_acks: set[Lease] = set()
        self._ack_lock = asyncio.Lock()

    async def keep(self, lease: Lease, attempt: Attempt) -> None:
        """Extends the lease until it is cancelled."""
        interval = self._seconds / 3
        delay = interval
        refused = None
        warn_at = _FIRST_WARNING_SECONDS
        while True:
            await asyncio.sleep(delay)
            if attempt.elapsed > warn_at:
                logger.warning("the handler of %s still runs after %d s", lease.message_id, warn_at)
                warn_at *= 2
            if attempt.is_lease_lost:
                continue

            body = {"attempt": lease.attempt, "seconds": self._seconds}
            try:
                extended = await self._post(lease, "extend", body, timeout=2 * interval)
                _note_saga_cause(attempt, extended.get("saga_cause"))
                delay = interval
            except Exception as error:
                logger.warning(
                    "cannot extend the lease of %s, which may arrive again: %s", lease.message_id, error
                )
                delay = min(interval, _RETRY_SECONDS)
                if _is_taken_or_ended(error):
                    # Only the second refusal counts: the new lease may be on its way to this consumer.
                    attempt.is_lease_lost = refused == lease.attempt
                    refused = body["attempt"]

    async def ack(self, lease: Lease, reply: str) -> None:
        """Outlasts an outage, because the work is done."""
        while True:
            try:
                return await self._ack(lease, reply)
            except Exception as error:
                if is_refusal(error) and not self._config.awaits_renewal(error):
                    raise
                logger.warning("cannot ack %s; retrying: %s", lease.message_id, error)
            await asyncio.sleep(_RETRY_SECONDS)

    async def nack(self, lease: Lease, failure: Failure) -> None:
        body = {
            "attempt": lease.attempt,
            "reject": failure.kind == "rejected",
            "reason": failure.reason,
            "delay_seconds": failure.delay,
            "snooze": failure.snooze,
        }
        target = path("messages", lease.message_id, "nack")
        await self._transport.run(Call("POST", target, body, headers=failure.headers()))

    async def release(self, lease: Lease) -> None:
        """Returns a message whose handler has not begun."""
        await self._post(lease, "release", {"attempt": lease.attempt})

    async def _post(self, lease: Lease, action: str, body: object, timeout: float | None = None) -> Any:
        return await self._transport.run(
            Call("POST", path("messages", lease.message_id, action), body, timeout=timeout)
        )

    async def _ack(self, lease: Lease, reply: str) -> None:
        if reply == NO_REPLY:
            await self._ack_in_batch(lease)
        elif reply == DROPPED_REPLY:
            await self._post(lease, "ack", {"attempt": lease.attempt, "reply_dropped": True})
        else:
            await self._post(lease, "ack", {"attempt": lease.attempt, "reply": loads(reply)})

    async def _ack_in_batch(self, lease: Lease) -> None:
        """Sends at once, or with all that finish while the previous batch is in flight."""
        self._pending_acks.add(lease)
        async with self._ack_lock:
            if lease not in self._pending_acks:
                return
            batch = list(self._pending_acks)
            ids = [one.message_id for one in batch]
            body = {"ids": ids, "attempts": [one.attempt for one in batch]}
            try:
                response = await self._transport.run(Call("POST", "/messages/ack", body))
            except Exception:
                self._pending_acks.remove(lease)
                raise
            self._pending_acks.difference_update(batch)

        for acked, result in zip(ids, response["results"], strict=True):
            if "code" in result:
                logger.warning("the hub refused the ack of %s: %s", acked, result["detail"])


def is_refusal(error: Exception) -> bool:
    """Whether the hub itself, and not a proxy, says that the call is wrong."""
    if not isinstance(error, HubError) or error.code is None or error.status is None:
        return False
    return error.status < 500 and error.status not in (408, 429)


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
