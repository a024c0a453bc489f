"""Finds the handler of a message and runs it, unless the message is a repeat."""

import asyncio
import inspect
import logging
import re
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, TypeVar

from ._attempt import Attempt, current_attempt
from ._database import DATABASE_ATTRIBUTE, Database
from ._django_connections import close_broken_async_connections
from ._exits import ForkBoundary
from ._inbox import Inbox, MemoryInbox
from ._message import Message, Retry
from ._outcome import encode_reply
from ._runtime import PerProcess, background_loop, in_thread, run_in_loop, spawn, submit
from ._saga_steps import record_compensation, refuse_if_compensated
from ._send_keys import SendKeys
from ._signatures import check_handler
from ._tracing import consumer_span
from ._unreadable import report_unreadable
from ._validation import validating
from ._warnings import warn_once

logger = logging.getLogger("message_hub")

T = TypeVar("T")

Handler = Callable[[Message], Any]
# The reply as JSON, or what the handler raised. As an exception, a SystemExit would end the event loop.
Result = str | BaseException

# The type of the messages that `message-hub services test` sends.
_TEST_TYPE = "hub.test"


class _Route(NamedTuple):
    handler: Handler
    # Whether it is the application's own, without `once`.
    is_plain: bool = False
    is_async: bool = False


class Run(NamedTuple):
    """A handler that is ready for its message. It can outlast its attempt."""

    handlers: "Handlers"
    route: _Route
    message: Message
    attempt: Attempt

    @property
    def is_async(self) -> bool:
        return self.route.is_async

    def start_task(self, on_end: Callable[[Result], None]) -> None:
        """For an async handler, in the application's loop."""

        def end(task: asyncio.Task[Result]) -> None:
            if task.cancelled():
                self.attempt.cut_off()
                on_end(asyncio.CancelledError())
            else:
                on_end(task.exception() or task.result())

        asyncio.create_task(self._in_task()).add_done_callback(end)

    def start_thread(self, loop: asyncio.AbstractEventLoop, on_end: Callable[[Result], None]) -> None:
        """For any other handler. `loop` is the application's."""
        spawn(partial(self._in_thread, loop), on_end, on_end)

    async def result(self) -> Result:
        """Starts either kind from the application's loop, and waits until the attempt has ended."""
        if self.is_async:
            return await self.attempt.wait_for(asyncio.create_task(self._in_task()))
        ended = submit(partial(self._in_thread, asyncio.get_running_loop()))
        return await self.attempt.wait_for(asyncio.wrap_future(ended))

    async def _in_task(self) -> Result:
        handlers, route, message, attempt = self
        with consumer_span(message) as record:
            return handlers._observe(record(await handlers._run_async(route, message, attempt)))

    def _in_thread(self, loop: asyncio.AbstractEventLoop) -> Result:
        handlers, route, message, attempt = self
        with consumer_span(message) as record:
            return handlers._observe(record(handlers._run(route, message, attempt, loop)))


class Handlers:
    def __init__(
        self, inbox: Inbox, timeout: float | None, reject_unreadable: bool, database: Database[Any] | None
    ) -> None:
        if timeout is not None and not timeout > 0:
            raise ValueError("handler_timeout must be more than 0 seconds")
        self._timeout = timeout
        self._reject_unreadable = reject_unreadable
        self._inbox = inbox
        self._by_pattern: dict[str, _Route] = {}
        # The receiver's own, and those of `once`.
        self._databases = [] if database is None else [database]
        self._running: PerProcess[dict[str, Attempt]] = PerProcess(dict)
        self._lock = PerProcess(threading.Lock)
        # The test helpers watch the results.
        self.observers: list[Callable[[Result], None]] = []

    def __len__(self) -> int:
        return len(self._by_pattern)

    def add(self, pattern: str, handler: Handler) -> None:
        if pattern in self._by_pattern:
            raise ValueError(f"{pattern!r} has a handler already")
        check_handler(handler)
        database = getattr(handler, DATABASE_ATTRIBUTE, None)
        validated = validating(handler)
        self._by_pattern[pattern] = _Route(
            validated, database is None, inspect.iscoroutinefunction(validated)
        )
        if database is not None and database not in self._databases:
            self._databases.append(database)

    def run(self, message: Message) -> Result:
        """Runs the handler in this thread, or an async one in the background loop."""
        attempt = self._attempt(message)
        with consumer_span(message) as record:
            return record(self._run(self._find(message.type), message, attempt, None))

    def prepare(self, message: Message) -> Run:
        return Run(self, self._find(message.type), message, self._attempt(message))

    def _attempt(self, message: Message) -> Attempt:
        keys = SendKeys(message.target, str(message.idempotency_key or message.id), message.snoozes)
        return Attempt(message.id, message.attempt, self._timeout, self._reject_unreadable, keys)

    def _observe(self, result: Result) -> Result:
        for observer in self.observers:
            observer(result)
        return result

    def _run(
        self, route: _Route, message: Message, attempt: Attempt, loop: asyncio.AbstractEventLoop | None
    ) -> Result:
        try:
            with self._exclusive(message, attempt):
                if (reply := self._recall(message.id)) is not None:
                    return reply

                for database, record in self._records_before(route, message):
                    if database._is_async:
                        database._submit(record, loop).result()
                    else:
                        record()

                # Only now, because an action that is compensated since must be refused.
                if (key := message.idempotency_key) and (reply := self._recall(key)) is not None:
                    return reply

                with ForkBoundary():
                    result = route.handler(message)
                if inspect.iscoroutine(result):
                    result = run_in_loop(_supervise(result, attempt), loop or background_loop.get())

                reply = encode_reply(message, attempt.interruption or result)
                self._record(message, attempt, reply)
                return reply
        except BaseException as error:
            return error

    async def _run_async(self, route: _Route, message: Message, attempt: Attempt) -> Result:
        try:
            with self._exclusive(message, attempt):
                if (recalled := await self._use_inbox(self._recall, message.id)) is not None:
                    return recalled

                for database, record in self._records_before(route, message):
                    await asyncio.wrap_future(database._submit(record, asyncio.get_running_loop()))

                key = message.idempotency_key
                if key and (recalled := await self._use_inbox(self._recall, key)) is not None:
                    return recalled

                attempt.raise_if_aborted()
                result = await _supervise(route.handler(message), attempt)
                if isinstance(result, BaseException):
                    return result

                reply = encode_reply(message, attempt.interruption or result)
                await self._use_inbox(self._record, message, attempt, reply)
                return reply
        except Exception as error:
            return error

    def _records_before(
        self, route: _Route, message: Message
    ) -> list[tuple[Database[Any], Callable[[], None]]]:
        """What each database checks or commits before the handler. `once` does it in its own transaction."""
        saga = message.saga
        if not (route.is_plain and saga and saga.waits):
            return []
        if saga.phase == "action":
            return [
                (database, partial(refuse_if_compensated, database, saga)) for database in self._databases
            ]

        if not self._databases:
            warn_once(
                "this receiver compensates a step that waits, but has no database to record that in. So"
                " `outgoing(...).signal_saga` cannot tell that a signal is too late: pass"
                " Receiver(database=...)"
            )
        return [(database, partial(record_compensation, database, saga)) for database in self._databases]

    def _find(self, message_type: str) -> _Route:
        if message_type in self._by_pattern:
            return self._by_pattern[message_type]
        if message_type == _TEST_TYPE:
            return _Route(lambda _: None)
        for pattern, route in self._by_pattern.items():
            if re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), message_type):
                return route
        return _Route(
            lambda message: report_unreadable(message, "type", f"no handler for the type {message_type}")
        )

    @contextmanager
    def _exclusive(self, message: Message, attempt: Attempt) -> Iterator[None]:
        running = self._running.get()
        with self._lock.get():
            # One that has timed out may hang for ever.
            if message.id in running and not running[message.id].is_overdue:
                raise Retry("an earlier attempt is still running")
            running[message.id] = attempt

        token = current_attempt.set(attempt)
        try:
            yield
        finally:
            with self._lock.get():
                if running.get(message.id) is attempt:
                    del running[message.id]
            current_attempt.reset(token)
            attempt.end()

    async def _use_inbox(self, function: Callable[..., T], *arguments: object) -> T:
        """The application's own inbox may block, even if it is a subclass."""
        if type(self._inbox) is MemoryInbox:
            return function(*arguments)
        return await in_thread(partial(function, *arguments))

    def _recall(self, key: str) -> str | None:
        reply = self._inbox.get(key)
        return reply.decode() if isinstance(reply, bytes) else reply

    def _record(self, message: Message, attempt: Attempt, reply: str) -> None:
        attempt.has_succeeded = True
        try:
            self._inbox.set(message.id, reply)
            if message.idempotency_key and not attempt.has_step_record:
                self._inbox.set(message.idempotency_key, reply)
        except Exception:
            # The work is done. A failed attempt would make the hub ask for it again.
            logger.exception("the inbox did not record the message %s", message.id)


async def _supervise(work: Awaitable[object], attempt: Attempt) -> object:
    """Runs an async handler as a task. Once that is cancelled, its result does not count."""
    attempt.is_async = True
    close_broken_async_connections()
    task = asyncio.create_task(_capture(work))
    try:
        return await attempt.wait_for(task)
    finally:
        if task.cancel():
            await asyncio.wait([task])


async def _capture(work: Awaitable[object]) -> object:
    try:
        with ForkBoundary():
            return await work
    except (Exception, SystemExit, asyncio.CancelledError) as error:
        return error
