"""Sends messages through the table `hub_outgoing`, which `message-hub relay` reads."""

import inspect
import logging
import sqlite3
import time
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple

from typing_extensions import Unpack

from ._calls import MessageOptions, destination, header_key, saga
from ._json import dumps, loads
from ._outgoing_checks import check_message, check_saga
from ._pruning import timestamp_before
from ._scope import Scope, open_scopes
from ._tracing import Inherited, inherited, producer_span, with_tenant
from .types import SagaEndInput, SagaStepInput

logger = logging.getLogger("message_hub")


class Entry(NamedTuple):
    # As JSON.
    message: str
    ordering_key: str | None
    context: Inherited


# Runs a statement with `?` for each parameter, and returns its rows.
Execute = Callable[[str, Sequence[Any]], Sequence[Any]]
# Writes a message to the table.
Writer = Callable[[Entry], None]

NO_TRANSACTION = "`outgoing` needs an open transaction"
NOT_BEGUN = f"{NO_TRANSACTION}: call it after `begin` or your first write, and before the commit"

_RELAY_DELAY = timedelta(minutes=1)
_next_relay_check = 0.0


class Outgoing:
    """Messages that are delivered if, and only if, a transaction commits. `outgoing` creates it."""

    def __init__(self, write: Writer) -> None:
        self._write = write

    def send(
        self, target: str, message_type: str, content: object, **options: Unpack[MessageOptions]
    ) -> None:
        """Adds a message to a service."""
        self._add({"target_service": target, "message_type": message_type, "content": content}, options)

    def publish(
        self, topic: str, message_type: str, content: object, **options: Unpack[MessageOptions]
    ) -> None:
        """Adds a message to a topic."""
        self._add({"topic": topic, "message_type": message_type, "content": content}, options)

    def start_saga(
        self,
        steps: Sequence[SagaStepInput],
        *,
        timeout_seconds: int | None = None,
        idempotency_key: str | None = None,
        on_end: SagaEndInput | None = None,
        tenant: str | None = None,
    ) -> None:
        """Adds the start of a saga. It has no id before the commit: use `on_end` to learn how it ends."""
        row: dict[str, object] = {"saga": saga(steps, timeout_seconds, on_end, tenant)}
        if idempotency_key is not None:
            # So that the key names the same saga as in `Hub.start_saga`.
            row["idempotency_key"] = header_key(idempotency_key)

        text = dumps(row)
        check_saga(loads(text))
        self._write(Entry(text, None, inherited()))

    def _add(self, message: dict[str, object], options: MessageOptions) -> None:
        if unknown := options.keys() - MessageOptions.__optional_keys__:
            raise TypeError(f"a message has no option {min(unknown)}")

        row = with_tenant(message | dict(sorted(options.items())))
        # The content can be large, and no check reads it.
        fields = loads(dumps(row | {"content": None}))
        check_message(fields)

        with producer_span(destination([message]), fields["message_type"]):
            self._write(Entry(dumps(row), fields.get("ordering_key"), inherited()))


def outgoing(transaction: object) -> Outgoing:
    """Sends with the open transaction of a SQLAlchemy session, or of a connection of Django or a driver."""
    packages = {base.__module__.partition(".")[0] for base in transaction.__class__.__mro__}
    if "sqlalchemy" in packages:
        from .sqlalchemy._outgoing import writer

        return Outgoing(writer(transaction))

    if "django" in packages:
        from .django._database import execute_in_atomic

        return Outgoing(partial(insert, partial(execute_in_atomic, transaction)))

    for scope in open_scopes():
        if scope.connection is transaction:
            return Outgoing(partial(insert, partial(_execute_in_scope, scope)))

    commit = getattr(transaction, "commit", None)
    if packages & {"sqlite3", "psycopg"} and commit and not inspect.iscoroutinefunction(commit):
        return Outgoing(partial(insert, partial(_execute_with_driver, transaction)))
    raise unsupported(transaction)


def unsupported(transaction: object) -> TypeError:
    return TypeError(f"`outgoing` takes a session or a blocking connection, not {type(transaction).__name__}")


def insert(execute: Execute, entry: Entry) -> None:
    sql = "INSERT INTO hub_outgoing (message, traceparent, tracestate, correlation_id) VALUES (?, ?, ?, ?)"
    execute(sql, (entry.message, *entry.context))
    warn_without_relay(execute)


def warn_without_relay(execute: Execute) -> None:
    """Looks at most once a minute."""
    global _next_relay_check
    if time.monotonic() < _next_relay_check:
        return
    _next_relay_check = time.monotonic() + _RELAY_DELAY.total_seconds()

    first = "SELECT created_at FROM hub_outgoing WHERE status = 'pending' ORDER BY id LIMIT 1"
    execute("SAVEPOINT hub_relay_check", ())
    try:
        if execute(f"SELECT 1 WHERE ({first}) < {timestamp_before(_RELAY_DELAY)}", ()):
            logger.warning(
                "messages have waited in hub_outgoing for over a minute: does `message-hub relay` run?"
            )
    except Exception as error:
        # The application's role may only have the right to insert.
        logger.debug("cannot read hub_outgoing: %s", error)
        execute("ROLLBACK TO SAVEPOINT hub_relay_check", ())
    execute("RELEASE SAVEPOINT hub_relay_check", ())


def _execute_in_scope(scope: Scope, sql: str, parameters: Sequence[Any]) -> Sequence[Any]:
    if not scope.is_open:
        raise RuntimeError(NO_TRANSACTION)
    return scope.database._query(scope.connection, sql, *parameters)


def _execute_with_driver(connection: Any, sql: str, parameters: Sequence[Any]) -> Sequence[Any]:
    if isinstance(connection, sqlite3.Connection):
        is_idle = not connection.in_transaction
    else:
        is_idle = connection.info.transaction_status.name == "IDLE"
        sql = sql.replace("?", "%s")

    # The row would commit by itself, or begin a transaction that nobody may commit.
    if is_idle:
        raise RuntimeError(NOT_BEGUN)

    cursor = connection.execute(sql, parameters)
    return list(cursor) if cursor.description else []
