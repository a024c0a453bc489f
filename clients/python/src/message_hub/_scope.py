"""The life of a local transaction: who joins it, and what happens around its commit."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from ._attempt import current_attempt


def _owner() -> tuple[object, ...]:
    task = None
    with suppress(RuntimeError):
        task = asyncio.current_task()
    return os.getpid(), threading.get_ident(), task


@dataclass
class Scope:
    database: object
    connection: Any
    # Tasks, threads and forks inherit the context, but their savepoints would interleave with the owner's.
    owner: tuple[object, ...] = field(default_factory=_owner)
    is_open: bool = True
    before_commit: list[Callable[[], None]] = field(default_factory=list)
    after_commit: list[Callable[[], None]] = field(default_factory=list)


_scopes: ContextVar[tuple[Scope, ...]] = ContextVar("message_hub_scopes", default=())


def open_scopes() -> list[Scope]:
    """The transactions that enclose the caller, outermost first."""
    return [scope for scope in _scopes.get() if scope.is_open and scope.owner == _owner()]


def enclosing_scope(database: object) -> Scope | None:
    return next((scope for scope in open_scopes() if scope.database is database), None)


@contextmanager
def join_or_begin(database: object, begin: Callable[[], AbstractContextManager[Any]]) -> Iterator[Any]:
    """A savepoint in the enclosing transaction of this database, or else a transaction from `begin`."""
    if outer := enclosing_scope(database):
        with _savepoint(outer.connection):
            yield outer.connection
        return

    after_commit = []
    with begin() as connection:
        scope = Scope(database, connection)
        # Never reset: FastAPI ends the block of a dependency in another context.
        _scopes.set((*open_scopes(), scope))
        try:
            yield connection
            _require_running_attempt()
            for hook in scope.before_commit:
                hook()
            _require_running_attempt()
            after_commit = scope.after_commit
        finally:
            scope.is_open = False

    for hook in after_commit:
        hook()


def _require_running_attempt() -> None:
    if attempt := current_attempt.get():
        attempt.raise_if_aborted()


@contextmanager
def _savepoint(connection: Any) -> Iterator[None]:
    connection.execute("SAVEPOINT hub_nested")
    try:
        yield
        connection.execute("RELEASE SAVEPOINT hub_nested")
    except BaseException:
        connection.execute("ROLLBACK TO SAVEPOINT hub_nested")
        connection.execute("RELEASE SAVEPOINT hub_nested")
        raise
