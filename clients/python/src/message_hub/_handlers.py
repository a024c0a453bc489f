"""Finds the handler of a message and runs it, unless the message is a repeat."""

import asyncio
import contextvars
import inspect
import logging
import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

from ._inbox import Inbox
from ._message import Message, Reject, Retry, encode_reply

logger = logging.getLogger("message_hub")

Handler = Callable[[Message], Any]

# The type of the messages that `message-hub services test` sends.
_TEST_TYPE = "hub.test"


class Handlers:
    def __init__(self, inbox: Inbox) -> None:
        self._inbox = inbox
        self._by_pattern: dict[str, Handler] = {}
        self._running: set[str] = set()
        self._lock = threading.Lock()

    def __len__(self) -> int:
        return len(self._by_pattern)

    def add(self, pattern: str, handler: Handler) -> None:
        if pattern in self._by_pattern:
            raise ValueError(f"{pattern!r} has a handler already")
        self._by_pattern[pattern] = handler

    def run(self, message: Message) -> str:
        """Runs the handler in this thread. Returns its reply as JSON."""
        handler = self._find(message.type)
        with self._exclusive(message):
            reply = self._recall(message)
            if reply is None:
                result = handler(message)
                reply = encode_reply(asyncio.run(result) if inspect.iscoroutine(result) else result)
                self._record(message, reply)
            return reply

    async def run_async(self, message: Message) -> str:
        """Runs an async handler in this event loop, and any other in a thread."""
        handler = self._find(message.type)
        if not inspect.iscoroutinefunction(handler):
            return await _in_daemon_thread(lambda: self.run(message))
        with self._exclusive(message):
            reply = await asyncio.to_thread(self._recall, message)
            if reply is None:
                reply = encode_reply(await handler(message))
                await asyncio.to_thread(self._record, message, reply)
            return reply

    def _find(self, message_type: str) -> Handler:
        if message_type in self._by_pattern:
            return self._by_pattern[message_type]
        if message_type == _TEST_TYPE:
            return lambda _: None
        for pattern, handler in self._by_pattern.items():
            if re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), message_type):
                return handler
        logger.warning("no handler for the type %r: the message is rejected", message_type)
        raise Reject(f"no handler for the type {message_type}")

    @contextmanager
    def _exclusive(self, message: Message) -> Iterator[None]:
        with self._lock:
            if message.id in self._running:
                raise Retry("an earlier attempt is still running")
            self._running.add(message.id)
        try:
            yield
        finally:
            self._running.remove(message.id)

    def _recall(self, message: Message) -> str | None:
        reply = self._inbox.get(message.id)
        return reply.decode() if isinstance(reply, bytes) else reply

    def _record(self, message: Message, reply: str) -> None:
        try:
            self._inbox.set(message.id, reply)
        except Exception:
            # The work is done. A failed attempt would make the hub ask for it again.
            logger.exception("the inbox did not record the message %s", message.id)


async def _in_daemon_thread(function: Callable[[], str]) -> str:
    """Like `asyncio.to_thread`, whose pool would limit the concurrency, and keep the process from exiting."""
    future: Future[str] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function())
        except StopIteration as error:
            # An asyncio future refuses this one, and would then never complete.
            future.set_exception(
                RuntimeError("the handler raised StopIteration").with_traceback(error.__traceback__)
            )
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=(run,), daemon=True).start()
    return await asyncio.wrap_future(future)
