"""Django binds connections to threads, and looks after them only around a request. A message is no request.

Nothing here imports Django into a program that does not use it.
"""

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from typing import Any

logger = logging.getLogger("message_hub")

# One entry for each open block of `without_persistent_connections`, in whichever thread.
_test_blocks: list[None] = []


def is_in_atomic() -> bool:
    """The blocks that `TestCase` puts around a test do not count."""
    blocks = (block for connection in _connections() for block in getattr(connection, "atomic_blocks", ()))
    return any(not getattr(block, "_from_testcase", False) for block in blocks)


def release_connections() -> None:
    """After a job in one of the SDK's threads."""
    for connection in _connections():
        if _test_blocks:
            connection.close()
        else:
            connection.close_if_unusable_or_obsolete()


def close_broken_async_connections() -> None:
    """Before an async handler. All of them share these connections, so one that works must stay open."""
    _for_async_connections(_close_if_broken)


def context_outside_request() -> Context:
    """Under ASGI, async queries would go to the thread of the request, which is waiting for their handler."""
    current = copy_context()
    asgiref = sys.modules.get("asgiref.sync")
    if asgiref is None or (request := asgiref.SyncToAsync.thread_sensitive_context) not in current:
        return current

    context = Context()
    for variable, value in current.items():
        # Behind blocking middleware, a `Local` of asgiref names that thread, too.
        if variable is not request and variable.name != "asgiref.local":
            context.run(variable.set, value)
    return context


@contextmanager
def without_persistent_connections() -> Iterator[None]:
    """For tests: PostgreSQL cannot drop their database while another thread is connected to it."""
    _test_blocks.append(None)
    try:
        yield
    finally:
        _test_blocks.pop()
        _for_async_connections(lambda connection: connection.close())


def _close_if_broken(connection: Any) -> None:
    # As at the start of a request, so that CONN_HEALTH_CHECKS applies.
    connection.health_check_done = False

    if connection.errors_occurred and not connection.is_usable():
        connection.close()
    connection.errors_occurred = False


def _for_async_connections(action: Callable[[Any], None]) -> None:
    """Outside a request, `sync_to_async` runs all queries in one thread, and in order."""
    if not _is_configured():
        return
    from asgiref.sync import SyncToAsync

    def run() -> None:
        try:
            for connection in _connections():
                if connection.connection is not None and not connection.in_atomic_block:
                    action(connection)
        except Exception:
            logger.exception("cannot close a connection of Django")

    # Nothing waits for it, because the long query of one handler would delay those that need no database.
    # Once the main thread has ended, the executor refuses this job, and any further query.
    with suppress(RuntimeError):
        SyncToAsync.single_thread_executor.submit(run)


def _connections() -> list[Any]:
    """Those of this thread."""
    if not _is_configured():
        return []
    from django import VERSION
    from django.db import connections

    return list(connections.all(initialized_only=True) if VERSION >= (4, 1) else connections.all())


def _is_configured() -> bool:
    is_imported = hasattr(sys.modules.get("django.db"), "close_old_connections")
    return is_imported and sys.modules["django.conf"].settings.configured
