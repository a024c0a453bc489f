"""Sends messages through the table `hub_outgoing`, which `message-hub relay` reads."""

import inspect
import logging
import sqlite3
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple, Protocol, overload
from uuid import UUID

from typing_extensions import Unpack

from ._calls import MessageOptions, destination, header_key, require_saga, saga, signal
from ._errors import SagaStepCompensated
from ._json import dump_bytes, dumps, loads
from ._outgoing_checks import check_abort, check_content, check_message, check_saga, check_signal
from ._pruning import timestamp_before
from ._saga_steps import Execute, record_signal
from ._scope import Scope, open_scopes
from ._tracing import Inherited, inherited, producer_span, with_tenant
from .types import SagaEndInput, SagaStepInput

logger = logging.getLogger("message_hub")


class Entry(NamedTuple):
    # As JSON.
    message: str
    ordering_key: str | None
    context: Inherited


# Writes a message to the table.
Writer = Callable[[Entry], None]
# Turns a function that runs statements into a coroutine.
Defer = Callable[[Callable[[], None]], Coroutine[Any, Any, None]]

NO_TRANSACTION = "`outgoing` needs an open transaction"
NOT_BEGUN = f"{NO_TRANSACTION}: call it after `begin` or your first write, and before the commit"

_RELAY_DELAY = timedelta(minutes=1)
_next_relay_check = 0.0


class Outgoing:
    """Messages that are delivered if, and only if, a transaction commits. `outgoing` creates it."""

    def __init__(self, execute: Execute, write: Writer | None = None) -> None:
        self._execute = execute
        self._write = write or partial(insert, execute)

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
        key: str | None = None,
        timeout_seconds: int | None = None,
        idempotency_key: str | None = None,
        on_end: SagaEndInput | None = None,
        tenant: str | None = None,
    ) -> None:
        """Adds the start of a saga. It has no id before the commit: name it by `key`, and pass `on_end`."""
        row: dict[str, object] = {"saga": saga(steps, timeout_seconds, on_end, tenant)}
        if key is not None:
            row["key"] = key
        if idempotency_key is not None:
            # So that the key names the same saga as in `Hub.start_saga`.
            row["idempotency_key"] = header_key(idempotency_key)

        self._write(_saga_entry(row, check_saga))

    def signal_saga(
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        value: object = None,
        reject: str | None = None,
        sender: str | None = None,
    ) -> None:
        """Adds the signal for a step that waits: its `value`, or with `reject` a reason to compensate.

        With `id`, a value raises `SagaStepCompensated` if this service has compensated or refused the step.
        Otherwise, the step's compensation waits for this transaction, and then sees what it has written.
        A participant that has only the `key` also names the saga's `sender`.
        """
        self._signal(_signal_entry(step, key, id, value, reject, sender))

    def abort_saga(self, *, key: str | None = None, id: str | UUID | None = None) -> None:
        """Adds the abort of a saga. If that comes too late, the end message says `completed`."""
        self._write(_saga_entry({"saga_abort": {}, **_saga_address(key, id)}, check_abort))

    def _signal(self, entry: Entry) -> None:
        row = loads(entry.message)
        saga_id, step = row.get("saga_id"), row["saga_signal"]["step"]
        # A rejection confirms nothing that a compensation could miss.
        needs_record = saga_id is not None and "reject" not in row["saga_signal"]
        if needs_record and not record_signal(self._execute, saga_id, step):
            raise SagaStepCompensated(saga_id, step)
        self._write(entry)

    def _add(self, message: dict[str, object], options: MessageOptions) -> None:
        if unknown := options.keys() - MessageOptions.__optional_keys__:
            raise TypeError(f"a message has no option {min(unknown)}")

        row = with_tenant(message | dict(sorted(options.items())))
        encoded = dump_bytes(row)
        check_content(row["content"], len(encoded))
        # The content can be large, and no other check reads it.
        fields = loads(dumps(row | {"content": None}))
        check_message(fields)

        with producer_span(destination([message]), fields["message_type"]):
            self._write(Entry(encoded.decode(), fields.get("ordering_key"), inherited()))


class AsyncOutgoing(Outgoing):
    """`Outgoing` for an `AsyncSession`. Only `signal_saga` needs `await`, because it may wait for a lock."""

    def __init__(self, execute: Execute, write: Writer, defer: Defer) -> None:
        super().__init__(execute, write)
        self._defer = defer

    def signal_saga(  # type: ignore[override]
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        value: object = None,
        reject: str | None = None,
        sender: str | None = None,
    ) -> Coroutine[Any, Any, None]:
        """Like `Outgoing.signal_saga`. Unless it is awaited, the session refuses to commit."""
        return self._defer(partial(self._signal, _signal_entry(step, key, id, value, reject, sender)))


def _signal_entry(
    step: str,
    key: str | None,
    saga_id: str | UUID | None,
    value: object,
    reject: str | None,
    sender: str | None,
) -> Entry:
    body = signal(step, value, reject)
    # It only says whose key this is.
    if sender is not None and key is not None:
        body["sender_service"] = sender
    return _saga_entry({"saga_signal": body, **_saga_address(key, saga_id)}, check_signal)


def _saga_address(key: str | None, saga_id: str | UUID | None) -> dict[str, object]:
    require_saga(key, saga_id)
    address: dict[str, object] = {} if key is None else {"key": key}
    if saga_id is not None:
        try:
            # The hub takes any spelling, but the step's record has only one.
            address["saga_id"] = UUID(str(saga_id))
        except ValueError:
            raise ValueError("id must be a UUID") from None
    return address


def _saga_entry(row: dict[str, object], check: Callable[[dict[str, Any]], None]) -> Entry:
    text = dumps(row)
    fields = loads(text)
    check(fields)
    # The rows of a saga's key keep their order, as those of an ordering key do.
    return Entry(text, fields.get("key"), inherited())


class _AsyncSession(Protocol):
    def flush(self) -> Awaitable[None]: ...


@overload
def outgoing(transaction: _AsyncSession) -> AsyncOutgoing: ...


@overload
def outgoing(transaction: object) -> Outgoing: ...


def outgoing(transaction: object) -> Outgoing:
    """Sends with the open transaction of a SQLAlchemy session, or of a connection of Django or a driver."""
    packages = {base.__module__.partition(".")[0] for base in transaction.__class__.__mro__}
    if "sqlalchemy" in packages:
        from .sqlalchemy._outgoing import outgoing_for

        return outgoing_for(transaction)

    if "django" in packages:
        from .django._database import execute_in_atomic

        return Outgoing(partial(execute_in_atomic, transaction))

    for scope in open_scopes():
        if scope.connection is transaction:
            return Outgoing(partial(_execute_in_scope, scope))

    commit = getattr(transaction, "commit", None)
    if packages & {"sqlite3", "psycopg"} and commit and not inspect.iscoroutinefunction(commit):
        return Outgoing(partial(_execute_with_driver, transaction))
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
