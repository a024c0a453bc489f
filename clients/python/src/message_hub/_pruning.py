"""Deletes the old records for which the hub can have no further call."""

from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import Any
from urllib.parse import urlencode

from ._calls import path
from ._errors import NO_MESSAGE, NO_SAGA, NO_TRANSACTION, TRANSACTION_FORGOTTEN, HubError

# It outlasts the hub's dead letters, unless their retention is raised.
RETENTION = timedelta(days=40)
# The longest that a saga's step can wait for its signal.
MAX_WAIT = timedelta(days=90)

# The column with the id that the hub knows.
TABLES = {
    "hub_inbox": "message_id",
    "hub_outbox": "message_id",
    "hub_branch": "tx_id",
    "hub_saga_step": "saga_id",
}

_BATCH_SIZE = 500
# The row of an end message's key names no message, so one sample is not enough.
_SAMPLES = 10
_CLOCK_SKEW = timedelta(days=1)


def timestamp_before(age: timedelta) -> str:
    """An SQL literal, because the drivers do not agree on the type of such a parameter."""
    return f"'{(datetime.now(timezone.utc) - age).isoformat(' ')}'"


def age_condition(table: str, older_than: timedelta) -> str:
    """Selects the records that are old enough to be deleted."""
    is_old = f"updated_at < {timestamp_before(older_than)}"
    if table == "hub_branch":
        return f"{is_old} AND state <> 'prepared'"
    if table == "hub_saga_step":
        # These records refuse a late signal, which can come long after the saga has ended.
        outlived_wait = f"updated_at < {timestamp_before(older_than + MAX_WAIT)}"
        return f"{is_old} AND (state NOT IN ('compensated', 'refused') OR {outlived_wait})"
    return is_old


class Pruner:
    """`get` reads a path of the hub, and `execute` runs a statement in a transaction of its own."""

    def __init__(
        self, service: str, get: Callable[[str], Any], execute: Callable[..., list[tuple[Any, ...]]]
    ) -> None:
        self._service = service
        self._get = get
        self._execute = execute

    def prune(self, table: str, older_than: timedelta | None = None) -> None:
        key = TABLES[table]
        is_old = age_condition(table, RETENTION if older_than is None else older_than)

        def change(statement: str, ids: set[str]) -> None:
            if ids:
                self._execute(f"{statement} WHERE {is_old} AND {key} IN ({', '.join('?' * len(ids))})", *ids)

        next_batch = (
            f"SELECT DISTINCT {key} FROM {table} WHERE {is_old} AND {key} > ?"
            f" ORDER BY {key} LIMIT {_BATCH_SIZE}"
        )
        has_ended = None
        last = ""
        while rows := self._execute(next_batch, last):
            has_ended = has_ended or self._end_test(table)
            if has_ended is None:
                return

            ids = {row[0] for row in rows}
            ended = set(filter(has_ended, ids))
            change(f"DELETE FROM {table}", ended)
            # So that the next rounds do not ask for them again.
            change(f"UPDATE {table} SET updated_at = CURRENT_TIMESTAMP", ids - ended)
            last = rows[-1][0]

    def _end_test(self, table: str) -> Callable[[str], bool] | None:
        """`None` if the hub's responses would prove nothing."""
        if table == "hub_branch":
            return self._is_transaction_forgotten
        if table == "hub_saga_step":
            return self._has_saga_ended

        # The hub also responds with 404 to a token that may not see a message.
        role = "target_service" if table == "hub_inbox" else "sender_service"
        newest = self._execute(f"SELECT message_id FROM {table} ORDER BY updated_at DESC LIMIT {_SAMPLES}")
        samples = (self._read(path("messages", message_id), NO_MESSAGE) for (message_id,) in newest)
        if not any(sample.get(role) == self._service for sample in samples):
            return None

        # Usually, the hub has no message of that age, which saves a call for each row.
        before = datetime.now(timezone.utc) - RETENTION + _CLOCK_SKEW
        query = urlencode(
            {role: self._service, "created_before": before.isoformat(timespec="milliseconds"), "limit": 1}
        )
        page = self._get(f"/messages?{query}")
        return self._has_message_ended if page["items"] or page.get("next_cursor") else lambda _: True

    def _has_message_ended(self, message_id: str) -> bool:
        found = self._read(path("messages", message_id), NO_MESSAGE)
        return found.get("code") == NO_MESSAGE or found["status"] in (
            "delivered",
            "cancelled",
            "expired",
            "discarded",
        )

    def _is_transaction_forgotten(self, transaction_id: str) -> bool:
        found = self._read(
            path("transactions", transaction_id, "outcome"), NO_TRANSACTION, TRANSACTION_FORGOTTEN
        )
        return bool(found.get("code") == TRANSACTION_FORGOTTEN)

    def _has_saga_ended(self, saga_id: str) -> bool:
        found = self._read(path("sagas", saga_id), NO_SAGA)
        return found["status"] in ("completed", "compensated") or found.get("saga_open") is False

    def _read(self, target: str, *expected_codes: str) -> Any:
        """The resource, or an expected problem."""
        try:
            return self._get(target)
        except HubError as error:
            if error.code not in expected_codes:
                raise
            return error.problem
