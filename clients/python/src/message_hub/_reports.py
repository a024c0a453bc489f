"""The results that a consumer reports with its next `receive`. No I/O."""

import logging
from collections.abc import Mapping, Sequence
from typing import Any, Literal, NamedTuple

from ._errors import MESSAGE_CONFLICT
from ._json import dump_bytes, loads
from ._outcome import DROPPED_REPLY, NO_REPLY, Failure

logger = logging.getLogger("message_hub")

_Action = Literal["ack", "nack", "release"]

# The usual result, which need not pass through the JSON encoder as a whole.
_PLAIN_ACK = b'{"id":%b,"attempt":%d,"action":"ack"}'


class Report(NamedTuple):
    message_id: str
    action: _Action
    # As an item of `results`.
    body: bytes


def ack(message_id: str, attempt: int, reply: str) -> Report:
    if reply == NO_REPLY:
        return Report(message_id, "ack", _PLAIN_ACK % (dump_bytes(message_id), attempt))
    if reply != DROPPED_REPLY:
        try:
            return _report(message_id, attempt, "ack", reply=loads(reply))
        except (ValueError, RecursionError) as error:
            # The application's own inbox can return any text.
            logger.warning("%s is done, but its reply is dropped: %s", message_id, error)
    return _report(message_id, attempt, "ack", reply_dropped=True)


def nack(message_id: str, attempt: int, failure: Failure) -> Report:
    return _report(
        message_id,
        attempt,
        "nack",
        reject=failure.kind == "rejected",
        reason=failure.reason,
        delay_seconds=failure.delay,
        snooze=failure.snooze,
        unreadable=failure.unreadable,
    )


def release(message_id: str, attempt: int) -> Report:
    """Returns a message whose handler has not begun."""
    return _report(message_id, attempt, "release")


def log_refusals(reports: Sequence[Report], results: Sequence[Mapping[str, Any]]) -> None:
    for report, result in zip(reports, results, strict=True):
        # The lease has ended, perhaps by an earlier try of the same call.
        is_done = report.action != "ack" and result.get("code") == MESSAGE_CONFLICT
        if "code" in result and not is_done:
            logger.warning(
                "the hub refused the %s of %s: %s", report.action, report.message_id, result["detail"]
            )


def log_lost(reports: Sequence[Report], cause: object) -> None:
    for report in reports:
        logger.warning(
            "the hub did not take the result of %s, which may arrive again: %s", report.message_id, cause
        )


def _report(message_id: str, attempt: int, action: _Action, **fields: object) -> Report:
    body = dump_bytes({"id": message_id, "attempt": attempt, "action": action, **fields})
    return Report(message_id, action, body)
