"""Transactions with the drivers of SQLite and PostgreSQL. Only the end of its block commits one."""

import os
import re
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from typing import Any, Protocol, TypeVar

from ._commits import databases
from ._database import TABLES, Database, _Connection
from ._scope import join_or_begin


class _PostgresConnection(_Connection, Protocol):
    def transaction(self) -> AbstractContextManager[object]: ...


PostgresConnectionT = TypeVar("PostgresConnectionT", bound=_PostgresConnection)

_ENDED = "the transaction has ended"
_NOT_COMMITTED = "cannot commit: the transaction has failed or ended inside its block"
# After another statement, END may close the body of a function.
_FINAL_COMMIT = re.compile(
    r"(^\s*(/\*[^*]*\*/\s*)?(COMMIT|END)|;\s*COMMIT)(\s+(WORK|TRANSACTION))?[\s;]*$", re.IGNORECASE
)


class SQLiteDatabase(Database[sqlite3.Connection]):
    """A file of SQLite 3.35 or newer. Each transaction has its own connection."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        if path in ("", ":memory:"):
            raise ValueError("SQLiteDatabase needs a file, because each transaction has its own connection")
        self._path = path
        with self.transaction() as connection:
            for name in TABLES:
                self._create_table(connection, name)
        databases.add(self)

    def transaction(self) -> AbstractContextManager[sqlite3.Connection]:
        return join_or_begin(self, self._begin)

    @contextmanager
    def _begin(self) -> Iterator[sqlite3.Connection]:
        # A cached statement would bypass the authorizer.
        with closing(sqlite3.connect(self._path, timeout=30, cached_statements=0)) as connection, connection:
            connection.execute("PRAGMA foreign_keys = ON")
            connection.execute("BEGIN IMMEDIATE")
            connection.set_authorizer(partial(_authorize, connection))
            try:
                yield connection
            finally:
                connection.set_authorizer(lambda *_: sqlite3.SQLITE_OK)

            if not connection.in_transaction:
                raise RuntimeError(_NOT_COMMITTED)


def _authorize(connection: sqlite3.Connection, action: int, operation: str | None, *_: object) -> int:
    """Refuses everything after a rollback, and skips the commits of `executescript` and `with connection`."""
    if not connection.in_transaction:
        return sqlite3.SQLITE_DENY
    if action == sqlite3.SQLITE_TRANSACTION and operation != "ROLLBACK":
        return sqlite3.SQLITE_IGNORE
    return sqlite3.SQLITE_OK


class PostgresDatabase(Database[PostgresConnectionT]):
    """PostgreSQL through psycopg 3. `connect` is `pool.connection`, or `lambda: psycopg.connect(url)`."""

    _placeholder = "%s"

    def __init__(self, connect: Callable[[], AbstractContextManager[PostgresConnectionT]]) -> None:
        self._connect = connect
        with self.transaction() as connection:
            # Replicas start at the same time, and their role may lack the right to create tables.
            self._query(connection, "SELECT pg_advisory_xact_lock(hashtext('message_hub_tables'))")
            for name in TABLES:
                if self._query(connection, "SELECT 1 WHERE to_regclass(?) IS NULL", name):
                    self._create_table(connection, name)
        databases.add(self)

    def transaction(self) -> AbstractContextManager[PostgresConnectionT]:
        return join_or_begin(self, self._begin)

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
                raise RuntimeError(_NOT_COMMITTED)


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
            if isinstance(text, str) and _FINAL_COMMIT.search(text):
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
