"""The SDK's tables in the service's own database: handled and held messages, branches and saga steps."""

import inspect
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from ._batches import Outbox
from ._json import loads
from ._message import Message, Reject
from ._outcome import encode_reply, require_done
from ._saga_steps import run_step
from ._scope import Scope, enclosing_scope

if TYPE_CHECKING:
    from ._client import Hub


class _Connection(Protocol):
    def execute(self, sql: Any, parameters: Any, /) -> Any: ...


ConnectionT = TypeVar("ConnectionT", bound=_Connection)

TABLES = {
    "hub_inbox": "message_id TEXT PRIMARY KEY, reply TEXT",
    "hub_outbox": "message_id TEXT PRIMARY KEY, state TEXT NOT NULL DEFAULT 'committed'",
    "hub_branch": "tx_id TEXT, branch_id TEXT, state TEXT NOT NULL, epoch BIGINT NOT NULL,"
    " deadline TEXT NOT NULL, metadata TEXT NOT NULL, reason TEXT, PRIMARY KEY (tx_id, branch_id)",
    "hub_saga_step": "saga_id TEXT, step TEXT, state TEXT NOT NULL, reply TEXT, PRIMARY KEY (saga_id, step)",
}

_INSERT_OUTBOX = "INSERT INTO hub_outbox (message_id) VALUES (?)"
_COMMITTED_EARLY = (
    "an earlier attempt committed by itself, and did not finish: check its work, and delete its row in"
    " hub_inbox before a replay"
)


def require_sync(function: Callable[..., object]) -> None:
    if inspect.iscoroutinefunction(function):
        raise TypeError("a function that gets a database connection must not be async: it runs in a thread")


class Database(ABC, Generic[ConnectionT]):
    """Commits the SDK's records together with the service's own changes."""

    _placeholder = "?"

    @abstractmethod
    def transaction(self) -> AbstractContextManager[ConnectionT]:
        """Commits when the block ends. An exception rolls it back. A nested block joins the outer one."""

    @contextmanager
    def outbox(self, hub: "Hub") -> Iterator[tuple[ConnectionT, Outbox]]:
        """A transaction with messages that are delivered if, and only if, it commits."""
        outbox = hub.outbox()
        outbox._warn_without_check_backs()
        outer = enclosing_scope(self)
        with self.transaction() as connection:
            yield connection, outbox
            if outer:
                self._hold_at_commit(outer, outbox)
            else:
                self._hold(connection, outbox)
        if not outer:
            outbox._confirm()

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
                require_done(result)
                return result

            with self.transaction() as connection:
                # The update locks the row against a concurrent repeat.
                [(reply,)] = self._query(
                    connection,
                    "INSERT INTO hub_inbox (message_id) VALUES (?)"
                    " ON CONFLICT (message_id) DO UPDATE SET reply = coalesce(hub_inbox.reply, '')"
                    " RETURNING reply",
                    message.id,
                )
                if reply == "":
                    raise Reject(_COMMITTED_EARLY)
                if reply is None:
                    reply = encode_reply(message, handler(message, connection))
                    self._query(
                        connection, "UPDATE hub_inbox SET reply = ? WHERE message_id = ?", reply, message.id
                    )
            return loads(reply)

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

    def _hold(self, connection: ConnectionT, outbox: Outbox) -> None:
        for message_id in outbox.hold():
            # Fails if a check-back came first, and has dropped the message.
            self._query(connection, _INSERT_OUTBOX, message_id)

    def _hold_at_commit(self, scope: Scope, outbox: Outbox) -> None:
        # The row is gone by then if any savepoint around the outbox is rolled back.
        marker = str(uuid.uuid4())
        self._query(scope.connection, _INSERT_OUTBOX, marker)

        def hold() -> None:
            if self._query(
                scope.connection, "DELETE FROM hub_outbox WHERE message_id = ? RETURNING 1", marker
            ):
                self._hold(scope.connection, outbox)
                scope.after_commit.append(outbox._confirm)

        scope.before_commit.append(hold)

    def _has_committed(self, message_id: str) -> bool:
        sql = "SELECT 1 FROM hub_outbox WHERE message_id = ? AND state = 'committed'"
        with self.transaction() as connection:
            return bool(self._query(connection, sql, message_id))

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
        self._query(connection, f"CREATE TABLE IF NOT EXISTS {name} ({updated_at}, {TABLES[name]})")

    def _query(self, connection: ConnectionT, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        cursor = connection.execute(sql.replace("?", self._placeholder), parameters)
        rows = cursor.fetchall() if cursor.description else []
        return [tuple(map(_as_text, row.values() if isinstance(row, Mapping) else row)) for row in rows]


def _as_text(value: object) -> object:
    """psycopg returns the text of an SQL_ASCII database as bytes."""
    return value.decode() if isinstance(value, bytes) else value
