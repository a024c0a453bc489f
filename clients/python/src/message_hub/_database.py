"""The SDK's tables in the service's own database: handled and held messages, branches and saga steps."""

import inspect
import json
import os
import sqlite3
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from ._batches import Outbox
from ._message import Message, encode_reply, raise_if_error
from ._saga_steps import run_step

if TYPE_CHECKING:
    from ._client import Hub


class _Connection(Protocol):
    def execute(self, sql: Any, parameters: Any, /) -> Any: ...


class _PostgresConnection(_Connection, Protocol):
    def transaction(self) -> AbstractContextManager[object]: ...


ConnectionT = TypeVar("ConnectionT", bound=_Connection)
PostgresConnectionT = TypeVar("PostgresConnectionT", bound=_PostgresConnection)

_TABLES = {
    "hub_inbox": "message_id TEXT PRIMARY KEY, reply TEXT",
    "hub_outbox": "message_id TEXT PRIMARY KEY, state TEXT NOT NULL DEFAULT 'committed'",
    "hub_branch": "tx_id TEXT, branch_id TEXT, state TEXT NOT NULL, epoch BIGINT NOT NULL,"
    " deadline TEXT NOT NULL, metadata TEXT NOT NULL, reason TEXT, PRIMARY KEY (tx_id, branch_id)",
    "hub_saga_step": "saga_id TEXT, step TEXT, state TEXT NOT NULL, reply TEXT, PRIMARY KEY (saga_id, step)",
}


def require_sync(function: Callable[..., object]) -> None:
    if inspect.iscoroutinefunction(function):
        raise TypeError("a function that gets a database connection must not be async: it runs in a thread")


class Database(ABC, Generic[ConnectionT]):
    """Commits the SDK's records together with the service's own changes."""

    _placeholder = "?"

    @abstractmethod
    def transaction(self) -> AbstractContextManager[ConnectionT]:
        """Commits when the block ends. An exception rolls it back."""

    @contextmanager
    def outbox(self, hub: "Hub") -> Iterator[tuple[ConnectionT, Outbox]]:
        """A transaction with messages that are delivered if, and only if, it commits."""
        with hub.outbox() as outbox, self.transaction() as connection:
            yield connection, outbox
            for message_id in outbox.hold():
                # Fails if a check-back came first, and has dropped the message.
                self._query(connection, "INSERT INTO hub_outbox (message_id) VALUES (?)", message_id)

    def once(self, handler: Callable[[Message, ConnectionT], object]) -> Callable[[Message], Any]:
        """Runs a handler in one transaction with the record of its message. A repeat gets the first reply.

        In a saga, the record is that of the step. So a compensation runs only after its action, and an
        action never after its compensation. Use it for both handlers.
        """
        require_sync(handler)

        def run(message: Message) -> Any:
            if message.saga:
                with self.transaction() as connection:
                    query = partial(self._query, connection)
                    result = run_step(query, message, message.saga, lambda one: handler(one, connection))
                # Only now, because a refusal must be committed, too.
                raise_if_error(result)
                return result

            with self.transaction() as connection:
                # The update locks the row against a concurrent repeat.
                [(reply,)] = self._query(
                    connection,
                    "INSERT INTO hub_inbox (message_id) VALUES (?)"
                    " ON CONFLICT (message_id) DO UPDATE SET reply = hub_inbox.reply RETURNING reply",
                    message.id,
                )
                if reply is None:
                    reply = encode_reply(handler(message, connection))
                    self._query(
                        connection, "UPDATE hub_inbox SET reply = ? WHERE message_id = ?", reply, message.id
                    )
            return json.loads(reply)

        return run

    def prune(self, older_than: timedelta = timedelta(days=40)) -> None:
        """Deletes old records, except prepared branches. The default outlasts the hub's dead letters."""
        cutoff = (datetime.now(timezone.utc) - older_than).isoformat(" ")
        with self.transaction() as connection:
            self._query(connection, "DELETE FROM hub_inbox WHERE updated_at < ?", cutoff)
            self._query(connection, "DELETE FROM hub_outbox WHERE updated_at < ?", cutoff)
            self._query(connection, "DELETE FROM hub_saga_step WHERE updated_at < ?", cutoff)
            self._query(
                connection, "DELETE FROM hub_branch WHERE updated_at < ? AND state <> 'prepared'", cutoff
            )

    def _outbox_state(self, message_id: str) -> str:
        """`committed` or `aborted`. The row for `aborted` keeps a slow transaction from committing later."""
        with self.transaction() as connection:
            [(state,)] = self._query(
                connection,
                "INSERT INTO hub_outbox (message_id, state) VALUES (?, 'aborted')"
                " ON CONFLICT (message_id) DO UPDATE SET state = hub_outbox.state RETURNING state",
                message_id,
            )
        return str(state)

    def _create_table(self, connection: ConnectionT, name: str) -> None:
        updated_at = "updated_at TIMESTAMPTZ NOT NULL DEFAULT CURRENT_TIMESTAMP"
        self._query(connection, f"CREATE TABLE IF NOT EXISTS {name} ({updated_at}, {_TABLES[name]})")

    def _query(self, connection: ConnectionT, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        cursor = connection.execute(sql.replace("?", self._placeholder), parameters)
        rows = cursor.fetchall() if cursor.description else []
        return [tuple(row.values() if isinstance(row, Mapping) else row) for row in rows]


class SQLiteDatabase(Database[sqlite3.Connection]):
    """A file of SQLite 3.35 or newer. Each transaction has its own connection."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        if path in ("", ":memory:"):
            raise ValueError("SQLiteDatabase needs a file, because each transaction has its own connection")
        self._path = path
        with self.transaction() as connection:
            for name in _TABLES:
                self._create_table(connection, name)

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        with closing(sqlite3.connect(self._path, timeout=30)) as connection, connection:
            connection.execute("PRAGMA foreign_keys = ON")
            connection.execute("BEGIN IMMEDIATE")
            yield connection


class PostgresDatabase(Database[PostgresConnectionT]):
    """PostgreSQL through psycopg 3. `connect` is `pool.connection`, or `lambda: psycopg.connect(url)`."""

    _placeholder = "%s"

    def __init__(self, connect: Callable[[], AbstractContextManager[PostgresConnectionT]]) -> None:
        self._connect = connect
        with self.transaction() as connection:
            # Replicas start at the same time, and their role may lack the right to create tables.
            self._query(connection, "SELECT pg_advisory_xact_lock(hashtext('message_hub_tables'))")
            for name in _TABLES:
                if self._query(connection, "SELECT 1 WHERE to_regclass(?) IS NULL", name):
                    self._create_table(connection, name)

    @contextmanager
    def transaction(self) -> Iterator[PostgresConnectionT]:
        with self._connect() as connection, connection.transaction():
            yield connection
