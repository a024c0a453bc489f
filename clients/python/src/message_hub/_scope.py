"""The life of a local transaction: who joins it, and what happens around its commit."""

import asyncio
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ._attempt import AbortedError, attempts, current_attempt
from ._exits import ForkBoundary
from ._pools import explaining_pool_timeouts
from ._warnings import warn_once

if TYPE_CHECKING:
    from ._database import Database
    from ._message import Message

NOT_COMMITTED = "cannot commit: the transaction has failed or ended inside its block"


def _owner() -> tuple[object, ...]:
    task = None
    with suppress(RuntimeError):
        task = asyncio.current_task()
    return os.getpid(), threading.get_ident(), task


@dataclass
class Scope:
    database: "Database[Any]"
    connection: Any
    # Tasks, threads and forks inherit the context, but their savepoints would interleave with the owner's.
    owner: tuple[object, ...] = field(default_factory=_owner)
    is_open: bool = True
    savepoints: int = 0
    # The nested blocks that have ended without an error.
    joins: int = 0
    before_commit: list[Callable[[], None]] = field(default_factory=list)
    after_commit: list[Callable[[], None]] = field(default_factory=list)
    # These also run after a rollback.
    after_end: list[Callable[[], None]] = field(default_factory=list)


_scopes: ContextVar[tuple[Scope, ...]] = ContextVar("message_hub_scopes", default=())


def open_scopes() -> list[Scope]:
    """The transactions that enclose the caller, outermost first."""
    return [scope for scope in _scopes.get() if scope.is_open and scope.owner == _owner()]


def is_in_transaction() -> bool:
    """Whether the caller has the context of any open transaction, in whichever thread or task."""
    return any(scope.is_open for scope in _scopes.get())


def is_in_context(connection: object) -> bool:
    """Whether the caller has the context of the connection's transaction, in whichever thread or task."""
    return any(scope.is_open and scope.connection is connection for scope in _scopes.get())


def enclosing_scope(database: object) -> Scope | None:
    return next((scope for scope in open_scopes() if scope.database is database), None)


@contextmanager
def join_or_begin(
    database: "Database[Any]", begin: Callable[[], AbstractContextManager[Any]]
) -> Iterator[Any]:
    """A savepoint in the enclosing transaction of this database, or else a transaction from `begin`."""
    if outer := enclosing_scope(database):
        with _savepoint(outer):
            yield outer.connection
            outer.joins += 1
        return

    _check_child(database)

    after_end: list[Callable[[], None]] = []
    try:
        with _transaction(database, begin, after_end) as connection:
            yield connection
    finally:
        for hook in after_end:
            database._after_commit(hook)


@contextmanager
def _transaction(
    database: "Database[Any]",
    begin: Callable[[], AbstractContextManager[Any]],
    after_end: list[Callable[[], None]],
) -> Iterator[Any]:
    after_commit = []
    closed = None
    with ExitStack() as around_commit, begin() as connection:
        scope = Scope(database, connection, after_end=after_end)
        around_commit.enter_context(warning_of_undone_joins(scope))

        # Never reset: FastAPI ends the block of a dependency in another context.
        _scopes.set((*open_scopes(), scope))
        try:
            with explaining_pool_timeouts(), ForkBoundary():
                try:
                    yield connection
                except GeneratorExit as error:
                    closed = error
            # A loop that leaves a generator early keeps the transactions of its body, which joined this one.
            if closed and not scope.savepoints:
                raise closed

            _require_running_attempt()
            for hook in scope.before_commit:
                hook()
            _require_running_attempt()
            after_commit = scope.after_commit
        finally:
            scope.is_open = False

    for hook in after_commit:
        database._after_commit(hook)
    if closed:
        raise closed


@contextmanager
def warning_of_undone_joins(scope: Scope | None) -> Iterator[None]:
    """Around a block that an error rolls back. Nothing shows whose work its nested blocks have done."""
    joins = scope.joins if scope else 0
    try:
        yield
    except (Exception, asyncio.CancelledError):
        if scope and scope.joins > joins:
            warn_once(
                "a rollback has undone a nested transaction, as it should for your own work. If that was"
                " another caller's job, it is lost: run such jobs outside of your transaction"
            )
        raise


def run_for_message(database: "Database[Any]", message: "Message", handle: Callable[["Message"], Any]) -> Any:
    """Keeps `handle` out of the enclosing transaction if the message has a running handler elsewhere.

    That handler would report success, and the enclosing transaction could still roll back.
    """
    current = current_attempt.get()
    owner = attempts.get((message.id, message.attempt))
    is_own = current is not None and current.message_id == message.id
    if is_own or owner is None or owner.has_ended or not enclosing_scope(database):
        return handle(message)

    if not database._has_parallel_writers:
        raise RuntimeError("`once` cannot run inside the transaction of another message or caller")

    context = copy_context()
    context.run(_scopes.set, tuple(scope for scope in _scopes.get() if scope.database is not database))
    context.run(current_attempt.set, owner)
    return context.run(handle, message)


def _check_child(database: "Database[Any]") -> None:
    """Tasks and threads cannot share a transaction, and one of their own commits again with each retry."""
    is_inherited = any(scope.is_open and scope.database is database for scope in _scopes.get())
    if not is_inherited or not current_attempt.get():
        return

    if database._is_async:
        raise RuntimeError(
            "another task, such as one of `gather` or `wait_for`, cannot join the handler's transaction:"
            " await this call directly, or pass the session on"
        )
    # Programs for 0.3 may rely on it, as for a read, or in a worker that serves all handlers.
    warn_once(
        "a transaction in another thread or task cannot join that of its handler. It commits by itself, so a"
        " retry repeats it: call it directly, or use another `database` object if you mean that"
    )


def _require_running_attempt() -> None:
    attempt = current_attempt.get()
    if attempt is None:
        return

    try:
        attempt.raise_if_aborted()
    except AbortedError as error:
        if not attempt.has_ended:
            raise
        raise type(error)(
            f"{error}, so the tasks and threads that it has started cannot commit:"
            " start a shared worker outside of handlers"
        ) from None


@contextmanager
def _savepoint(scope: Scope) -> Iterator[None]:
    scope.savepoints += 1
    try:
        with (
            warning_of_undone_joins(scope),
            scope.database._savepoint(scope.connection, f"hub_nested_{scope.savepoints}"),
            ForkBoundary(),
        ):
            yield
    except Exception as error:
        if not _is_deliberate_rollback(error):
            raise


def _is_deliberate_rollback(error: BaseException) -> bool:
    """`psycopg.Rollback()` ends only the innermost block."""
    psycopg = sys.modules.get("psycopg")
    return psycopg is not None and isinstance(error, psycopg.Rollback) and error.transaction is None
