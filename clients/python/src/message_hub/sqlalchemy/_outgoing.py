"""Outgoing messages as objects of a session. They need no `await`, and follow its flushes and rollbacks."""

import weakref
from contextvars import ContextVar
from functools import partial
from typing import Any

from sqlalchemy import Connection, event
from sqlalchemy.orm import Session, registry

from .._json import loads
from .._outgoing import NO_TRANSACTION, Writer, insert, unsupported, warn_without_relay
from .._tracing import Inherited
from ._database import execute, refuse_autocommit, sync_session
from ._tables import metadata_for

# In `Session.info`: the transaction from which a message was expunged.
_EXPUNGED_FROM = f"{__name__}.expunged_from"

_last_session: ContextVar["weakref.ref[Session]"] = ContextVar("message_hub_last_session")


class _Row:
    id: int

    def __init__(self, message: str, context: Inherited) -> None:
        self.message = message
        self.traceparent, self.tracestate, self.correlation_id = context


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


def writer(source: Any) -> Writer:
    # A scoped session returns the current one.
    target: object = sync_session(source() if hasattr(source, "session_factory") else source)
    if not isinstance(target, Session | Connection):
        raise unsupported(source)
    transaction = target.get_transaction()

    def write(message: str, context: Inherited) -> None:
        nonlocal transaction
        # SQLAlchemy would begin another transaction, which nobody commits.
        if transaction is not None and transaction is not target.get_transaction():
            raise RuntimeError(NO_TRANSACTION)
        # In a listener for `after_commit`, no flush would follow.
        if transaction is not None and not transaction.is_active:
            raise RuntimeError(NO_TRANSACTION)

        if isinstance(target, Connection):
            refuse_autocommit(target)
            _refuse_overtaking(message)
            insert(partial(execute, target), message, context)
        else:
            target.add(_Row(message, context))
            _last_session.set(weakref.ref(target))
        transaction = target.get_transaction()

    if isinstance(target, Session) and __name__ not in target.info:
        target.info[__name__] = True
        event.listen(target, "after_flush", _after_flush)
        event.listen(target, "pending_to_transient", _on_expunge)
        event.listen(target, "before_commit", _before_commit)
    return write


def _refuse_overtaking(message: str) -> None:
    """A connection inserts at once, but a session only with its next flush."""
    reference = _last_session.get(None)
    session = reference() if reference else None
    if session is None or (key := loads(message).get("ordering_key")) is None:
        return

    if any(isinstance(row, _Row) and loads(row.message).get("ordering_key") == key for row in session.new):
        raise RuntimeError("a session has an earlier message with this ordering key: flush it first")


def _on_expunge(session: Session, instance: object) -> None:
    # A rollback expunges, too, but the session is not active then.
    if isinstance(instance, _Row) and session.is_active:
        session.info[_EXPUNGED_FROM] = session.get_transaction()


def _before_commit(session: Session) -> None:
    if session.info.get(_EXPUNGED_FROM) is session.get_transaction():
        raise RuntimeError("an outgoing message was expunged from the session: flush before `expunge_all`")


def _after_flush(session: Session, _context: object) -> None:
    rows = sorted((row for row in session.new if isinstance(row, _Row)), key=lambda row: row.id)
    if not rows:
        return
    connection = session.connection()

    # A flush may insert a message before it waits for the lock of a row that it changes. With a new id, the
    # messages about that row have the order of its changes.
    if connection.dialect.name == "postgresql" and (session.dirty or session.deleted):
        for row in rows:
            if loads(row.message).get("ordering_key") is not None:
                execute(connection, "UPDATE hub_outgoing SET id = DEFAULT WHERE id = ?", [row.id])

    warn_without_relay(partial(execute, connection))
