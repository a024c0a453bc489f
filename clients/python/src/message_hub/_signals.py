"""Turns SIGTERM and Ctrl-C into the shutdown of a consumer."""

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

# A launcher such as `uv run` forwards a signal that its whole process group has got already.
_DUPLICATE_SECONDS = 1

_replaced: dict[int, Any] = {}


@contextmanager
def stop_on_signal() -> Iterator[threading.Event]:
    """An event that SIGTERM and SIGINT set, unless the application handles SIGTERM itself."""
    stop = threading.Event()
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield stop
        return

    first_at: float | None = None

    def on_signal(number: int, _frame: object) -> None:
        nonlocal first_at
        if first_at is None:
            first_at = time.monotonic()
            stop.set()
        elif number == signal.SIGINT and time.monotonic() - first_at > _DUPLICATE_SECONDS:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)

    for number in (signal.SIGTERM, signal.SIGINT):
        _replaced[number] = signal.signal(number, on_signal)
    try:
        yield stop
    finally:
        _restore()


def _restore() -> None:
    while _replaced:
        signal.signal(*_replaced.popitem())


# Otherwise, a process that a handler forks would ignore SIGTERM.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore)
