"""Outgoing messages as objects of a session. They need no `await`, and follow its flushes and rollbacks."""

import logging
import weakref
from collections.abc import Callable, Coroutine, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any

from sqlalchemy import Connection, event
from sqlalchemy.orm import Session, registry
from sqlalchemy.util import greenlet_spawn

from .._outgoing import (
    NO_TRANSACTION,
    NOT_BEGUN,
    AsyncOutgoing,
    Entry,
    Outgoing,
    insert,
    unsupported,
    warn_without_relay,
)
from .._tracing import Inherited
from ._database import (
    begin_in_driver,
    execute,
    refuse_autocommit,
    require_bind,
    schema_of,
    schema_of_records,
    sync_session,
)
from ._tables import metadata_for

logger = logging.getLogger("message_hub")

# In `Session.info`: the transaction with messages, until it commits or rolls back.
_UNDECIDED = f"{__name__}.undecided"
# In `Session.info`: the transaction from which a message was expunged.
_EXPUNGED_FROM = f"{__name__}.expunged_from"
# In `Session.info`: the transaction of each signal that is still to be awaited.
_NOT_AWAITED = f"{__name__}.not_awaited"

_last_session: ContextVar["weakref.ref[Session]"] = ContextVar("message_hub_last_session")


class _Row:
    id: int

    def __init__(self, entry: Entry) -> None:
        self.message = entry.message
        self.ordering_key = entry.ordering_key
        self.traceparent, self.tracestate, self.correlation_id = entry.context


# These columns are written in the same way in both dialects.
registry().map_imperatively(
    _Row,
    metadata_for("postgresql").tables["hub_outgoing"],
    include_properties=["id", "message", *Inherited._fields],
    eager_defaults=False,
)


@event.listens_for(_Row, "before_insert")
def _before_insert(_mapper: object, connection: Connection, _row: _Row) -> None:
    refuse_autocommit(connection)


def outgoing_for(source: Any) -> Outgoing:
    # A scoped session returns the current one.
    current = source() if hasattr(source, "session_factory") else source
    target: object = sync_session(current)
    if not isinstance(target, Session | Connection):
        raise unsupported(source)
    transaction = target.get_transaction()

    def require_open() -> None:
        # After the last commit, SQLAlchemy would begin another transaction, which nobody commits.
        if transaction is None or transaction is not target.get_transaction():
            raise RuntimeError(NOT_BEGUN)
        # In a listener for `after_commit`, no flush would follow.
        if not transaction.is_active:
            raise RuntimeError(NO_TRANSACTION)

    def execute_on_records(sql: str, parameters: Sequence[Any]) -> Sequence[Any]:
        require_open()
        if isinstance(target, Connection):
            connection, schema = target, schema_of(target)
        else:
            connection, schema = target.connection(), schema_of_records(target)

        begin_in_driver(connection)
        return execute(connection, schema, sql, parameters)

    def write(entry: Entry) -> None:
        require_open()
        if isinstance(target, Connection):
            refuse_autocommit(target)
            _refuse_overtaking(entry.ordering_key)
            insert(partial(execute, target, schema_of(target)), entry)
        else:
            target.add(_Row(entry))
            target.info[_UNDECIDED] = transaction
            _last_session.set(weakref.ref(target))

    if isinstance(target, Session) and __name__ not in target.info:
        require_bind(target)
        target.info[__name__] = True
        event.listen(target, "after_flush", _after_flush)
        event.listen(target, "pending_to_transient", _on_expunge)
        event.listen(target, "before_commit", _before_commit)
        event.listen(target, "after_commit", _on_decision)
        event.listen(target, "after_rollback", _on_decision)
        event.listen(target, "after_transaction_end", _on_end)

    if isinstance(target, Session) and target is not current:
        return AsyncOutgoing(execute_on_records, write, partial(_defer, target))
    return Outgoing(execute_on_records, write)


def _defer(session: Session, function: Callable[[], None]) -> Coroutine[Any, Any, None]:
    """The other methods need no `await`, so it is easily forgotten, which would lose the signal."""
    transaction = session.get_transaction()
    if transaction is None:
        raise RuntimeError(NOT_BEGUN)

    not_awaited = session.info.setdefault(_NOT_AWAITED, [])
    not_awaited.append(transaction)

    async def signal_saga() -> None:
        not_awaited.remove(transaction)
        await greenlet_spawn(function)

    return signal_saga()


def _refuse_overtaking(key: str | None) -> None:
    """A connection inserts at once, but a session only with its next flush."""
    reference = _last_session.get(None)
    session = reference() if reference else None
    if session is None or key is None:
        return

    if any(isinstance(row, _Row) and row.ordering_key == key for row in session.new):
        raise RuntimeError("a session has an earlier message with this ordering key: flush it first")


def _on_decision(session: Session) -> None:
    if not session.in_nested_transaction():
        session.info.pop(_UNDECIDED, None)


def _on_end(session: Session, transaction: object) -> None:
    # An exception would replace the one for which the application may be closing the session.
    if session.info.get(_UNDECIDED) is transaction:
        del session.info[_UNDECIDED]
        logger.warning("a session was closed without a commit, so its outgoing messages are not sent")


def _on_expunge(session: Session, instance: object) -> None:
    # A rollback expunges, too, but the session is not active then.
    if isinstance(instance, _Row) and session.is_active:
        session.info[_EXPUNGED_FROM] = session.get_transaction()


def _before_commit(session: Session) -> None:
    if session.info.get(_EXPUNGED_FROM) is session.get_transaction():
        raise RuntimeError("an outgoing message was expunged from the session: flush before `expunge_all`")
    if session.get_transaction() in session.info.get(_NOT_AWAITED, ()):
        raise RuntimeError("a signal was not sent: with an AsyncSession, await `signal_saga`")


def _after_flush(session: Session, _context: object) -> None:
    rows = sorted((row for row in session.new if isinstance(row, _Row)), key=lambda row: row.id)
    if not rows:
        return
    connection = session.connection()
    run = partial(execute, connection, schema_of(connection))

    # A flush may insert a message before it waits for the lock of a row that it changes. With a new id, the
    # messages about that row have the order of its changes.
    if connection.dialect.name == "postgresql" and (session.dirty or session.deleted):
        for row in rows:
            if row.ordering_key is not None:
                run("UPDATE hub_outgoing SET id = DEFAULT WHERE id = ?", [row.id])

    warn_without_relay(run)
