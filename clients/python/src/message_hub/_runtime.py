"""The SDK's own threads and event loop. A forked child gets new ones."""

import asyncio
import contextvars
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from typing import Any, Generic, TypeVar

from ._django_connections import context_outside_request, release_connections
from ._exits import contain_exits

T = TypeVar("T")

# A function, and what to call with its result or its error.
_Work = tuple[Callable[[], Any], Callable[[Any], object], Callable[[BaseException], object]]


class PerProcess(Generic[T]):
    """A value that each process creates for itself, on first use.

    It goes by the process id, because uWSGI forks without running Python's hooks. A child keeps its parent's
    value, so that no finalizer touches the parent's connections.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._locks: dict[int, threading.Lock] = {}
        self._values: dict[int, T] = {}

    def get(self) -> T:
        pid = os.getpid()
        if pid not in self._values:
            with self._locks.setdefault(pid, threading.Lock()):
                if pid not in self._values:
                    self._values[pid] = self._create()
        return self._values[pid]


def _start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    contain_exits(loop)
    threading.Thread(target=loop.run_forever, name="message-hub-loop", daemon=True).start()
    return loop


# Runs async handlers under WSGI. There is one, because what they share may be bound to a loop.
background_loop = PerProcess(_start_loop)

_idle_workers: PerProcess[list[SimpleQueue[_Work]]] = PerProcess(list)


def spawn(
    function: Callable[[], T], on_result: Callable[[T], object], on_error: Callable[[BaseException], object]
) -> None:
    """Runs a function at once, in an idle thread or else a new one.

    A `ThreadPoolExecutor` would limit the concurrency, and keep the process from exiting.
    """
    try:
        queue = _idle_workers.get().pop()
    except IndexError:
        queue = SimpleQueue()
        threading.Thread(target=_work, args=(queue,), name="message-hub-worker", daemon=True).start()
    queue.put((partial(contextvars.copy_context().run, function), on_result, on_error))


def submit(function: Callable[[], T]) -> Future[T]:
    """`spawn` with a future."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    spawn(function, future.set_result, future.set_exception)
    return future


async def in_thread(function: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`, whose executor the application may have filled."""
    return await asyncio.wrap_future(submit(function))


def run_in_loop(work: Coroutine[Any, Any, T], loop: asyncio.AbstractEventLoop) -> T:
    """Runs a coroutine in the loop of another thread, and waits for it."""
    return context_outside_request().run(asyncio.run_coroutine_threadsafe, work, loop).result()


def _work(queue: SimpleQueue[_Work]) -> None:
    while True:
        # In a function of its own, so that an idle thread holds no message.
        _run(queue.get(), queue)


def _run(work: _Work, queue: SimpleQueue[_Work]) -> None:
    function, on_result, on_error = work
    try:
        finish = partial(on_result, function())
    except BaseException as error:
        finish = partial(on_error, error)

    # Idle before the result is out, so that the next message gets this thread.
    try:
        release_connections()
        _idle_workers.get().append(queue)
    finally:
        finish()
