"""Refuses the writes of a handler that would commit apart from the record of its message."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from sqlalchemy import Connection, Engine, event
from sqlalchemy.orm import Session

from .._adapter import is_write

# The connection of the running handler, and those that its session has opened through `binds`.
_handler: ContextVar[tuple[Connection, set[Connection]]] = ContextVar("message_hub_handler_connections")


@contextmanager
def refusing_outside_writes(session: Session) -> Iterator[None]:
    def on_begin(_session: Session, _transaction: object, connection: Connection) -> None:
        bound.add(connection)

    bound: set[Connection] = set()
    token = _handler.set((session.connection(), bound))
    event.listen(session, "after_begin", on_begin)
    try:
        yield
    finally:
        event.remove(session, "after_begin", on_begin)
        _handler.reset(token)


# On the class, because it is not safe to add a listener to an engine that other threads are using.
@event.listens_for(Engine, "before_cursor_execute")
def _check(connection: Connection, _cursor: object, statement: str, *_: object) -> None:
    own, bound = _handler.get((None, ()))
    # A task that the handler has left behind may write after the commit.
    if own is None or own is connection or own.closed:
        return

    is_guarded = connection.engine.pool is own.engine.pool or connection in bound
    if is_guarded and is_write(statement):
        raise RuntimeError(
            "this write is outside the handler's transaction, so a retry would repeat it:"
            " write with the handler's session, to the engine of its `bind`"
        )
