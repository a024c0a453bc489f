"""What `sys.exit` ends: a forked child, the process if a signal asks for it, or else only a message."""

import asyncio
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType
from typing import Any, NoReturn, TypeVar

from ._attempt import current_attempt

logger = logging.getLogger("message_hub")

T = TypeVar("T")


class ForkBoundary:
    """A child that is forked in this block ends with it, as one of `multiprocessing` does with its target.

    What follows would end the parent's transaction or settle its message. So would the finalizers that run
    at a normal exit.
    """

    def __enter__(self) -> None:
        self._pid = os.getpid()

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        # The garbage collector of any child may close a coroutine that it has inherited.
        if os.getpid() != self._pid and not isinstance(error, GeneratorExit):
            _end_child(error)


def _end_child(error: BaseException | None) -> NoReturn:
    status = 1
    try:
        if not isinstance(error, SystemExit):
            logger.error(
                "a forked child has left its parent's handler or transaction without `sys.exit`, and ends",
                exc_info=error,
            )
        elif error.code is None or isinstance(error.code, int):
            status = error.code or 0
        else:
            print(error.code, file=sys.stderr)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(status)


def run_consumer(consume: Coroutine[Any, Any, None]) -> None:
    """Like `asyncio.run`, but no task of a handler can end the loop."""

    async def main() -> None:
        contain_exits(asyncio.get_running_loop())
        await consume

    with _honoring_exits_of_signals():
        asyncio.run(main())


def contain_exits(loop: asyncio.AbstractEventLoop) -> None:
    """Turns `sys.exit` in a task of a handler into an error of that task. asyncio would end the loop."""
    loop.set_task_factory(_create_task)


def _create_task(loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> asyncio.Task[Any]:
    if current_attempt.get() is None or not asyncio.iscoroutine(work):
        return asyncio.Task(work, loop=loop, **options)

    task = asyncio.Task(_without_exit(work), loop=loop, **options)
    # A task that is cancelled before its start never awaits the work, and Python would warn of that.
    task.add_done_callback(lambda _: work.close())
    return task


async def _without_exit(work: Coroutine[Any, Any, T]) -> T:
    try:
        with ForkBoundary():
            return await work
    except SystemExit as error:
        raise RuntimeError("a task of the handler has called `sys.exit`") from error


@contextmanager
def _honoring_exits_of_signals() -> Iterator[None]:
    """A signal's handler runs inside whatever it interrupts, so its exit could pass for a message's."""
    wrapped = []
    if threading.current_thread() is threading.main_thread():
        for number in signal.valid_signals():
            handler = signal.getsignal(number)
            if callable(handler) and handler is not signal.default_int_handler:
                wrapper = partial(_on_signal, handler)
                signal.signal(number, wrapper)
                wrapped.append((number, handler, wrapper))
    try:
        yield
    finally:
        for number, handler, wrapper in wrapped:
            if signal.getsignal(number) is wrapper:
                signal.signal(number, handler)


def _on_signal(
    handler: Callable[[int, FrameType | None], object], number: int, frame: FrameType | None
) -> None:
    try:
        handler(number, frame)
    except SystemExit as error:
        # A forked child has no running loop.
        with suppress(RuntimeError):
            if (attempt := current_attempt.get()) and (task := asyncio.current_task()):
                attempt.cut_off()
                task.get_loop().call_soon(sys.exit, error.code)
        raise
