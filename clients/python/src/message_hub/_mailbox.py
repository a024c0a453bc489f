"""Passes values to the event loop of another thread."""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from typing import Generic, TypeVar

T = TypeVar("T")


class Mailbox(Generic[T]):
    """Wakes the loop once for many values, because that costs more than a quick handler. Any thread may post.

    `handle` runs in the context in which the mailbox was created. Once the loop is closed, it gets no more.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, handle: Callable[[list[T]], None]) -> None:
        self._loop = loop
        self._handle = handle
        self._context = copy_context()
        self._values: deque[T] = deque()
        self._is_due = False

    def post(self, value: T) -> None:
        self._values.append(value)
        self._wake()

    def post_soon(self, value: T) -> None:
        """From another event loop: all values of its current turn arrive together."""
        self._values.append(value)
        asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        if self._values and not self._is_due:
            self._is_due = True
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._deliver, context=self._context)

    def _deliver(self) -> None:
        # First, so that a value which is not among those below wakes the loop again.
        self._is_due = False
        self._handle([self._values.popleft() for _ in range(len(self._values))])
