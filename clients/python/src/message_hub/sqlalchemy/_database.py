"""Transactions of a session that only the end of their block commits."""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cached_property
from typing import Any, TypeVar

from sqlalchemy import Connection, Engine, MetaData, event, text
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session, SessionTransaction, sessionmaker

from .._adapter import DatabaseAdapter, refuse_transaction_end
from .._cursors import Cursors
from .._exits import ForkBoundary
from .._outcome import require_done
from .._schema import require_supported
from .._scope import NOT_COMMITTED
from ._tables import metadata_for
from ._write_guard import refusing_outside_writes

T = TypeVar("T")
SessionT = TypeVar("SessionT")
SyncSessionT = TypeVar("SyncSessionT", bound=Session)

_BEFORE_TABLE = re.compile(r"\b(FROM|INTO|UPDATE) (?=hub_)")
# In `Session.info`: the schema of the SDK's records.
_SCHEMA = f"{__name__}.schema"


def sync_session(session: Any) -> Session:
    unwrapped: Session = getattr(session, "sync_session", session)
    return unwrapped


def require_bind(session: Session) -> Engine | Connection:
    try:
        return session.get_bind()
    except UnboundExecutionError:
        raise ValueError(
            "the session has no engine for the SDK's tables: pass `bind`, also beside `binds`"
        ) from None


def schema_of(connection: Connection) -> str | None:
    """Where `schema_translate_map` puts the SDK's tables. SQLAlchemy does not apply it to textual SQL."""
    return (connection.get_execution_options().get("schema_translate_map") or {}).get(None)


def schema_of_records(session: Session) -> str | None:
    schema: str | None = session.info.get(_SCHEMA, schema_of(session.connection()))
    return schema


def execute(
    connection: Connection, schema: str | None, sql: str, parameters: Sequence[Any]
) -> Sequence[Sequence[Any]]:
    if schema:
        quoted = connection.dialect.identifier_preparer.quote_schema(schema)
        sql = _BEFORE_TABLE.sub(lambda match: f"{match[0]}{quoted}.", sql)

    first, *rest = sql.replace(":", r"\:").split("?")
    statement = first + "".join(f":p{index}{part}" for index, part in enumerate(rest))
    result = connection.execute(
        text(statement), {f"p{index}": value for index, value in enumerate(parameters)}
    )
    return result.all() if result.returns_rows else []


class SessionAdapter(DatabaseAdapter[SessionT]):
    """For a `Session`, or for an `AsyncSession` inside SQLAlchemy's greenlet."""

    def __init__(self, sessions: Callable[..., SessionT]) -> None:
        super().__init__()
        self._sessions = sessions

    @cached_property
    def metadata(self) -> MetaData:
        """The SDK's tables, for Alembic's `target_metadata` or for `create_all`."""
        return metadata_for(require_bind(sync_session(self._sessions())).dialect.name)

    @contextmanager
    def begin(self) -> Iterator[SessionT]:
        # Without autobegin, the session refuses work after the block.
        outer = self._sessions(autobegin=False)
        with sync_session(outer) as session, session.begin() as transaction, ExitStack() as guards:
            require_bind(session)
            connection = session.connection()
            begin_in_driver(connection)

            # A handler may switch to the schema of a tenant, but its record must stay in one table.
            session.info[_SCHEMA] = schema_of(connection)

            guards.enter_context(_watching_statements(connection))
            for target in (session, transaction, connection):
                guards.enter_context(_replacing(target, "commit", session.flush))
            with _failing_after_rollback(session, transaction):
                yield outer

    @contextmanager
    def savepoint(self, connection: SessionT) -> Iterator[None]:
        session = sync_session(connection)
        with session.begin_nested() as transaction, _failing_after_rollback(session, transaction):
            # The session would send SAVEPOINT only with its own next statement.
            session.connection()
            yield
            # After a RELEASE that has failed, SQLAlchemy would not roll back to the savepoint.
            self.execute(connection, "SELECT 1", ())

    def execute(self, connection: SessionT, sql: str, parameters: Sequence[Any]) -> Sequence[Sequence[Any]]:
        session = sync_session(connection)
        return execute(session.connection(), session.info.get(_SCHEMA), sql, parameters)

    def _call(self, function: Callable[[T, SessionT], object], argument: T, connection: SessionT) -> object:
        session = sync_session(connection)
        with refusing_outside_writes(session):
            with ForkBoundary():
                result = function(argument, connection)
            require_done(result)
            # A new object in the reply gets its id here.
            session.flush()
        return result


class SQLAlchemyDatabase(SessionAdapter[SyncSessionT]):
    """PostgreSQL or SQLite through a `sessionmaker`. Handlers get a `Session`."""

    def __init__(self, sessions: sessionmaker[SyncSessionT]) -> None:
        if not isinstance(sessions, sessionmaker) or not issubclass(sessions.class_, Session):
            raise TypeError("pass a sessionmaker, or use AsyncSQLAlchemyDatabase for an async_sessionmaker")
        super().__init__(sessions)


def refuse_autocommit(connection: Connection) -> None:
    if getattr(connection.connection.dbapi_connection, "autocommit", None) is True:
        raise ValueError("the engine is in autocommit mode, so it has no transactions")


def begin_in_driver(connection: Connection) -> None:
    """sqlite3 begins a transaction only before a write, so the release of a savepoint would commit."""
    require_supported(connection.dialect.name)
    refuse_autocommit(connection)
    driver: Any = connection.connection.driver_connection
    if connection.dialect.name == "sqlite" and not driver.in_transaction:
        connection.exec_driver_sql("BEGIN IMMEDIATE")


@contextmanager
def _watching_statements(connection: Connection) -> Iterator[None]:
    """Refuses those that end the transaction, and closes the cursors of the others if the block fails."""
    cursors = Cursors()

    def check(_connection: object, cursor: object, statement: str, *_: object) -> None:
        refuse_transaction_end(statement)
        cursors.add(cursor)

    event.listen(connection, "before_cursor_execute", check)
    try:
        with cursors.closing_on_error():
            yield
    finally:
        event.remove(connection, "before_cursor_execute", check)


@contextmanager
def _failing_after_rollback(session: Session, transaction: SessionTransaction) -> Iterator[None]:
    """`session.rollback()` fails only the innermost block, so that a step can still record its refusal."""
    is_rolled_back = False

    def rollback() -> None:
        nonlocal is_rolled_back
        is_rolled_back = True

    with _replacing(session, "rollback", rollback):
        yield
    if is_rolled_back or not transaction.is_active:
        raise RuntimeError(NOT_COMMITTED)


@contextmanager
def _replacing(target: object, method: str, replacement: Callable[[], None]) -> Iterator[None]:
    previous = vars(target).get(method)
    setattr(target, method, replacement)
    try:
        yield
    finally:
        if previous:
            setattr(target, method, previous)
        else:
            delattr(target, method)
