"""The SDK's tables in the service's own database: handled and held messages, branches and saga steps."""

import asyncio
import inspect
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ._batches import Outbox
from ._exits import ForkBoundary
from ._json import loads
from ._message import ContentT, Message, Reject
from ._outcome import encode_reply, require_done
from ._pruning import RETENTION, Pruner, age_condition
from ._runtime import submit
from ._saga_steps import run_step
from ._scope import Scope, enclosing_scope, run_for_message
from ._signatures import check_once_handler
from ._validation import content_parser
from ._warnings import warn_once

if TYPE_CHECKING:
    from ._client import Hub


T = TypeVar("T")
ConnectionT = TypeVar("ConnectionT")

# Tells a receiver which database a handler from `once` uses.
DATABASE_ATTRIBUTE = "_hub_database"

_INSERT_OUTBOX = "INSERT INTO hub_outbox (message_id) VALUES (?)"
_COMMITTED_EARLY = (
    "an earlier attempt committed by itself, and did not finish: check its work, and delete its row in"
    " hub_inbox before a replay"
)


class Database(ABC, Generic[ConnectionT]):
    """Commits the SDK's records together with the service's own changes."""

    _placeholder = "?"
    _is_async = False
    # Whether a thread can have two transactions that write.
    _has_parallel_writers = False

    @abstractmethod
    def transaction(self) -> AbstractContextManager[ConnectionT]:
        """Commits when the block ends. An exception rolls it back. A nested block joins the outer one."""

    def outbox(self, hub: "Hub") -> AbstractContextManager[tuple[ConnectionT, Outbox]]:
        """A transaction with held messages that are delivered if, and only if, it commits."""
        return self._with_outbox(hub.outbox())

    @contextmanager
    def _with_outbox(self, outbox: Outbox) -> Iterator[tuple[ConnectionT, Outbox]]:
        outbox._warn_without_check_backs()
        outer = enclosing_scope(self)
        with self.transaction() as connection:
            with ForkBoundary():
                yield connection, outbox
            if outer:
                self._hold_at_commit(outer, outbox)
            else:
                self._hold(connection, outbox)
        if not outer:
            self._after_commit(partial(self._confirm, outbox))

    def once(self, handler: Callable[[Message[ContentT], ConnectionT], object]) -> Callable[[Message], Any]:
        """Runs a handler in one transaction with the record of its message. A repeat gets the first reply.

        In a saga, the record is that of the step. So a compensation runs only after its action, and an
        action never after its compensation. Use it for both handlers.
        """
        self._check_function(handler)
        check_once_handler(handler)
        parse = content_parser(handler)

        # Only a message that is to run is validated: a repeat or a needless compensation must succeed.
        def call(connection: ConnectionT, message: Message) -> object:
            return self._call(handler, parse(message) if parse else message, connection)

        def handle(message: Message) -> Any:
            if message.saga:
                with self.transaction() as connection:
                    result = run_step(self, connection, message, message.saga, partial(call, connection))
                # Only now, because a refusal must be committed, too.
                require_done(result)
                return result

            with self.transaction() as connection:
                reply = self._run_unless_handled(connection, message, partial(call, connection))
            return loads(reply)

        def run(message: Message) -> Any:
            return run_for_message(self, message, handle)

        vars(run)[DATABASE_ATTRIBUTE] = self
        return run

    def _run_unless_handled(
        self, connection: ConnectionT, message: Message, handler: Callable[[Message], object]
    ) -> str:
        """Returns the reply. The end message of a saga has two rows: one for its id, and one for its key."""
        new_rows = []
        for name in filter(None, (message.id, message.idempotency_key)):
            # The update locks the row against a concurrent repeat.
            [(reply,)] = self._query(
                connection,
                "INSERT INTO hub_inbox (message_id) VALUES (?)"
                " ON CONFLICT (message_id) DO UPDATE SET reply = coalesce(hub_inbox.reply, '')"
                " RETURNING reply",
                name,
            )
            if reply == "":
                raise Reject(_COMMITTED_EARLY)
            if reply is not None:
                break
            new_rows.append(name)
        else:
            reply = encode_reply(message, handler(message))

        for name in new_rows:
            self._query(connection, "UPDATE hub_inbox SET reply = ? WHERE message_id = ?", reply, name)
        return str(reply)

    def prune(self, older_than: timedelta = RETENTION, *, hub: "Hub | None" = None) -> None:
        """Deletes old records, except prepared branches. The default outlasts the hub's dead letters.

        A saga can be stuck for longer, so its steps are deleted only if `hub` says that it has ended.
        Compensated and refused steps stay 90 days longer, to refuse late signals.
        """
        self._prune(older_than, Pruner(hub.service, partial(hub.call, "GET"), self._execute) if hub else None)

    def _prune(self, older_than: timedelta, pruner: Pruner | None) -> None:
        with self.transaction() as connection:
            for table in ("hub_inbox", "hub_outbox", "hub_branch"):
                self._query(connection, f"DELETE FROM {table} WHERE {age_condition(table, older_than)}")
            is_old = age_condition("hub_saga_step", older_than)
            old_steps = self._query(connection, f"SELECT 1 FROM hub_saga_step WHERE {is_old} LIMIT 1")

        if pruner:
            pruner.prune("hub_saga_step", older_than)
        elif old_steps:
            warn_once(
                "`prune` keeps the old steps of sagas, because a stuck saga may still need them: pass `hub`"
                " to delete those of ended sagas"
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
                scope.after_commit.append(partial(self._confirm, outbox))

        scope.before_commit.append(hold)

    def _has_committed(self, message_id: str) -> bool:
        sql = "SELECT 1 FROM hub_outbox WHERE message_id = ? AND state = 'committed'"
        return bool(self._execute(sql, message_id))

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

    def _execute(self, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        with self.transaction() as connection:
            return self._query(connection, sql, *parameters)

    # The integrations override what follows.

    def _check_function(self, function: Callable[..., object]) -> None:
        if inspect.iscoroutinefunction(function):
            raise TypeError(
                "a function that gets a database connection must not be async: it runs in a thread"
            )

    def _call(
        self, function: Callable[[T, ConnectionT], object], argument: T, connection: ConnectionT
    ) -> object:
        """Runs a handler, or a step of a participant."""
        with ForkBoundary():
            return function(argument, connection)

    def _submit(self, function: Callable[[], T], loop: asyncio.AbstractEventLoop | None) -> Future[T]:
        """Starts a function that uses this database. `loop` is the application's."""
        return submit(function)

    def _after_commit(self, hook: Callable[[], None]) -> None:
        hook()

    def _confirm(self, outbox: Outbox) -> None:
        outbox._confirm()

    @contextmanager
    def _savepoint(self, connection: ConnectionT, name: str) -> Iterator[None]:
        self._query(connection, f"SAVEPOINT {name}")
        try:
            yield
            self._query(connection, f"RELEASE SAVEPOINT {name}")
        except GeneratorExit:
            # A rollback would also undo what the loop over the generator has done.
            raise
        except BaseException:
            self._query(connection, f"ROLLBACK TO SAVEPOINT {name}")
            self._query(connection, f"RELEASE SAVEPOINT {name}")
            raise

    def _query(self, connection: Any, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        cursor = connection.execute(sql.replace("?", self._placeholder), parameters)
        rows = cursor.fetchall() if cursor.description else []
        return [tuple(map(_as_text, row.values() if isinstance(row, Mapping) else row)) for row in rows]


class AsyncDatabase(Generic[ConnectionT]):
    """The asyncio interface of a `Database` whose statements yield to the event loop."""

    _blocking: Database[ConnectionT]


def blocking(database: Database[ConnectionT] | AsyncDatabase[ConnectionT]) -> Database[ConnectionT]:
    return database._blocking if isinstance(database, AsyncDatabase) else database


def _as_text(value: object) -> object:
    """psycopg returns the text of an SQL_ASCII database as bytes."""
    return value.decode() if isinstance(value, bytes) else value
