"""Transactions with the drivers of SQLite and PostgreSQL. Only the end of its block commits one."""

import os
import re
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from typing import Any, Protocol, TypeVar

from ._commits import databases
from ._cursors import TrackingConnection
from ._database import ConnectionT, Database
from ._schema import statements
from ._scope import NOT_COMMITTED, join_or_begin
from ._warnings import warn_once


class _PostgresConnection(Protocol):
    def execute(self, sql: Any, parameters: Any, /) -> Any: ...

    def transaction(self) -> AbstractContextManager[object]: ...


PostgresConnectionT = TypeVar("PostgresConnectionT", bound=_PostgresConnection)

_ENDED = "the transaction has ended"
_ROLLED_BACK = (
    "not authorized: the transaction was rolled back inside its block, by `rollback` or by an error such as"
    " that of INSERT OR ROLLBACK, so no statement may follow"
)
_INSUFFICIENT_PRIVILEGE = "42501"
# After another statement, END may close the body of a function.
_FINAL_COMMIT = re.compile(
    r"(^\s*(/\*[^*]*\*/\s*)?(COMMIT|END)|;\s*COMMIT)(\s+(WORK|TRANSACTION))?[\s;]*$", re.IGNORECASE
)
_CHAINED_ROLLBACK = re.compile(
    r"\s*(ROLLBACK|ABORT)(\s+(WORK|TRANSACTION))?(\s+AND\s+CHAIN|\s*;)", re.IGNORECASE
)


class _DriverDatabase(Database[ConnectionT]):
    def _check_function(self, function: Callable[..., object]) -> None:
        super()._check_function(function)
        if "django.db.models" in sys.modules:
            warn_once(
                f"Django's ORM runs outside the transactions of {type(self).__name__}, so a retry repeats its"
                " writes: use message_hub.django.DjangoDatabase"
            )


class SQLiteDatabase(_DriverDatabase[sqlite3.Connection]):
    """A file of SQLite 3.35 or newer. Each transaction has its own connection."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        if path in ("", ":memory:"):
            raise ValueError("SQLiteDatabase needs a file, because each transaction has its own connection")
        self._path = path
        with self.transaction() as connection:
            for table in statements("sqlite").values():
                for statement in table:
                    connection.execute(statement)
        databases.add(self)

    def transaction(self) -> AbstractContextManager[sqlite3.Connection]:
        return join_or_begin(self, self._begin)

    @contextmanager
    def _begin(self) -> Iterator[sqlite3.Connection]:
        # A cached statement would bypass the authorizer.
        connection = sqlite3.connect(self._path, timeout=30, cached_statements=0, factory=TrackingConnection)
        with closing(connection), connection:
            connection.execute("PRAGMA foreign_keys = ON")
            connection.execute("BEGIN IMMEDIATE")
            connection.set_authorizer(_Authorizer(connection))
            try:
                yield connection
            except sqlite3.DatabaseError as error:
                if str(error) == "not authorized" and not connection.in_transaction:
                    raise sqlite3.DatabaseError(_ROLLED_BACK) from error
                raise
            finally:
                connection.cursors.close()
                connection.set_authorizer(lambda *_: sqlite3.SQLITE_OK)

            if not connection.in_transaction:
                raise RuntimeError(NOT_COMMITTED)


class _Authorizer:
    """Refuses everything after a rollback, and skips the commits of `executescript` and `with connection`.

    It also skips a rollback with nothing to undo, such as that of an ORM which takes or returns a connection.
    """

    _READS = (
        sqlite3.SQLITE_SELECT,
        sqlite3.SQLITE_READ,
        sqlite3.SQLITE_FUNCTION,
        sqlite3.SQLITE_RECURSIVE,
        sqlite3.SQLITE_PRAGMA,
        sqlite3.SQLITE_SAVEPOINT,
    )
    # The SDK writes these before it calls the application.
    _RECORDS = ("hub_inbox", "hub_saga_step", "hub_branch")

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._has_written = False

    def __call__(self, action: int, subject: str | None, *_: object) -> int:
        if not self._connection.in_transaction:
            return sqlite3.SQLITE_DENY
        if action != sqlite3.SQLITE_TRANSACTION:
            self._has_written |= action not in self._READS and subject not in self._RECORDS
            return sqlite3.SQLITE_OK

        if subject == "COMMIT":
            self._has_written = False
        return sqlite3.SQLITE_OK if subject == "ROLLBACK" and self._has_written else sqlite3.SQLITE_IGNORE


class PostgresDatabase(_DriverDatabase[PostgresConnectionT]):
    """PostgreSQL through psycopg 3. `connect` is `pool.connection`, or `lambda: psycopg.connect(url)`."""

    _placeholder = "%s"
    _has_parallel_writers = True

    def __init__(self, connect: Callable[[], AbstractContextManager[PostgresConnectionT]]) -> None:
        self._connect = connect
        with self.transaction() as connection:
            # Replicas start at the same time, and their role may lack the right to create tables.
            self._query(connection, "SELECT pg_advisory_xact_lock(hashtext('message_hub_tables'))")
            for name in statements("postgresql"):
                if self._query(connection, "SELECT 1 WHERE to_regclass(?) IS NULL", name):
                    self._create_table(connection, name)
        databases.add(self)

    def transaction(self) -> AbstractContextManager[PostgresConnectionT]:
        return join_or_begin(self, self._begin)

    def _create_table(self, connection: PostgresConnectionT, name: str) -> None:
        try:
            with self._savepoint(connection, "hub_create"):
                for statement in statements("postgresql")[name]:
                    self._query(connection, statement)
        except Exception as error:
            # Only `outgoing` needs this table, so a service can do without it.
            if name != "hub_outgoing" or getattr(error, "sqlstate", None) != _INSUFFICIENT_PRIVILEGE:
                raise

    @contextmanager
    def _begin(self) -> Iterator["_Guard"]:
        is_open = True
        with self._connect() as connection, connection.transaction():
            try:
                yield _Guard(connection, lambda: is_open and _status(connection) != "IDLE")
            finally:
                is_open = False

            # PostgreSQL responds to the COMMIT of a failed transaction with a rollback, and no error.
            if _status(connection) != "INTRANS":
                raise RuntimeError(NOT_COMMITTED)


def _status(connection: Any) -> str:
    return str(connection.info.transaction_status.name)


class _Guard:
    """A connection or cursor of psycopg that refuses statements once its transaction has ended.

    They would commit by themselves, or run in the transaction that has the pooled connection next.
    """

    _GUARDED = ("execute", "executemany", "cursor", "copy", "stream", "transaction", "commit", "rollback")

    def __init__(self, target: object, is_open: Callable[[], bool]) -> None:
        vars(self).update(_target=target, _is_open=is_open)

    def _call(self, method: str, /, *args: object, **kwargs: object) -> object:
        if not self._is_open():
            raise RuntimeError(_ENDED)
        if method == "execute" and args:
            text = args[0].as_string(self._target) if hasattr(args[0], "as_string") else args[0]
            if isinstance(text, str) and _CHAINED_ROLLBACK.match(text):
                # What follows would commit by itself, or begin a transaction that passes for this one.
                args = ("ROLLBACK",)
            elif isinstance(text, str) and _FINAL_COMMIT.search(text):
                args = (_FINAL_COMMIT.sub("", text), *args[1:])

        result = getattr(self._target, method)(*args, **kwargs)
        return _Guard(result, self._is_open) if method in ("execute", "cursor") else result

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._target, name)
        return partial(self._call, name) if name in self._GUARDED else value

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._target, name, value)

    # Libraries check with `isinstance` what they are given.
    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._target)

    def __iter__(self) -> Iterator[object]:
        yield from self._target

    def __next__(self) -> object:
        return next(self._target)

    def __enter__(self) -> "_Guard":
        self._target.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._target.__exit__(*error)
