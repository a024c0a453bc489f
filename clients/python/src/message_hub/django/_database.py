"""Transactions with Django's `atomic`."""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.db import DEFAULT_DB_ALIAS, Error, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from .._adapter import DatabaseAdapter, is_write, refuse_transaction_end
from .._batches import Outbox
from .._cursors import Cursors
from .._outgoing import NO_TRANSACTION
from .._schema import require_supported
from .._scope import NOT_COMMITTED, is_in_context, open_scopes

logger = logging.getLogger("message_hub")

_OTHER_CALLER = (
    "this thread is in the transaction of another caller, whose rollback would undo this work:"
    " run the job outside of that transaction"
)


class DjangoDatabase(DatabaseAdapter[BaseDatabaseWrapper]):
    """The database with the alias `using`. Handlers run in `atomic`, and get its connection."""

    def __init__(self, using: str = DEFAULT_DB_ALIAS) -> None:
        super().__init__()
        self._using = using

    @contextmanager
    def begin(self) -> Iterator[BaseDatabaseWrapper]:
        connection = connections[self._using]
        require_supported(connection.vendor)
        _refuse_other_caller(connection)

        cursors = Cursors()
        with (
            transaction.atomic(self._using),
            connection.execute_wrapper(partial(_guard, cursors)),
            cursors.closing_on_error(),
        ):
            yield connection

    @contextmanager
    def savepoint(self, connection: BaseDatabaseWrapper) -> Iterator[None]:
        with transaction.atomic(self._using):
            yield
            # After an error that the block has caught, `atomic` rolls back without raising.
            if connection.needs_rollback:
                raise RuntimeError(NOT_COMMITTED)

    def execute(
        self, connection: BaseDatabaseWrapper, sql: str, parameters: Sequence[Any]
    ) -> Sequence[Sequence[Any]]:
        return execute_in_atomic(connection, sql, parameters)

    def _after_commit(self, hook: Callable[[], None]) -> None:
        # Inside the application's own `atomic`, the commit is still to come.
        transaction.on_commit(hook, self._using)

    def _confirm(self, outbox: Outbox) -> None:
        # Django runs the hook even after a `savepoint_rollback` has undone the block.
        try:
            if outbox._ids and self._has_committed(outbox._ids[0]):
                outbox._confirm()
        except (Error, RuntimeError) as error:
            logger.warning("cannot read hub_outbox, so the messages wait for the hub's check-back: %s", error)


def execute_in_atomic(connection: Any, sql: str, parameters: Sequence[Any]) -> Sequence[Sequence[Any]]:
    if not connection.in_atomic_block:
        raise RuntimeError(f"{NO_TRANSACTION}: use transaction.atomic()")
    with connection.cursor() as cursor:
        cursor.execute(sql.replace("?", "%s"), parameters)
        return list(cursor.fetchall()) if cursor.description else []


def _refuse_other_caller(connection: BaseDatabaseWrapper) -> None:
    """Django has one connection for each thread, so `atomic` would join whoever has begun on it."""
    is_taken = any(getattr(wrapper, "func", None) is _guard for wrapper in connection.execute_wrappers)
    if is_taken and not any(scope.connection is connection for scope in open_scopes()):
        raise RuntimeError(_OTHER_CALLER)


def _guard(
    cursors: Cursors, execute: Callable[..., Any], sql: str, params: Any, many: bool, context: dict[str, Any]
) -> Any:
    refuse_transaction_end(sql)
    cursors.add(context["cursor"].cursor)

    connection = context["connection"]
    if not is_in_context(connection) and is_write(sql):
        raise RuntimeError(_OTHER_CALLER)

    # After an error that makes SQLite roll back, each statement would commit by itself.
    if connection.vendor == "sqlite" and not connection.connection.in_transaction:
        raise transaction.TransactionManagementError("the transaction has ended")
    return execute(sql, params, many, context)
