"""Raises the exception of a handler in the test that waits for it."""

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import wait
from functools import partial
from typing import Any

from .._attempt import CutOffError, current_attempt
from .._calls import Call
from .._config import Config
from .._handlers import Result
from .._message import Reject, Retry
from .._runtime import submit
from .._transport import AsyncTransport, Transport
from .._unreadable import UnreadableMessage, UnreadableStep

POLL_INTERVAL = 0.02


class Failures:
    """Only the first is raised, and only once: its retries would fail a test that has expected it."""

    def __init__(self) -> None:
        self._first: BaseException | None = None
        self._is_raised = False
        # Only the hub knows whether it retries these: it does not if a caller wants the reply.
        self._unhandled: deque[UnreadableMessage] = deque()

    def observe(self, result: Result) -> None:
        if isinstance(result, UnreadableMessage) and result.part == "type":
            self._unhandled.append(result)
        elif isinstance(result, UnreadableStep) or not isinstance(result, str | Reject | Retry | CutOffError):
            self._add(result)

    def check_unhandled(self, read_status: Callable[[str], str]) -> None:
        """A message without a handler is a failure if the hub retries it, which takes minutes."""
        for _ in range(len(self._unhandled)):
            error = self._unhandled.popleft()
            match read_status(error.message_id):
                case "retrying":
                    self._add(error)
                case "pending" | "delivering":
                    self._unhandled.append(error)

    def _add(self, error: BaseException) -> None:
        if self._first is None:
            self._first = error

    def raise_first(self) -> None:
        # A handler that uses a client of the test must not take it.
        if self._first is not None and not self._is_raised and current_attempt.get() is None:
            self._is_raised = True
            raise self._first


class WatchingTransport(Transport):
    """A failure ends the wait for a reply or a saga."""

    def __init__(self, config: Config, failures: Failures) -> None:
        super().__init__(config)
        self._failures = failures

    def run(self, call: Call) -> Any:
        if not call.wait:
            return super().run(call)

        response = submit(partial(super().run, call))
        while not response.done():
            wait([response], POLL_INTERVAL)
            self._failures.raise_first()
        return response.result()


class AsyncWatchingTransport(AsyncTransport):
    def __init__(self, config: Config, failures: Failures) -> None:
        super().__init__(config)
        self._failures = failures

    async def run(self, call: Call) -> Any:
        if not call.wait:
            return await super().run(call)

        response = asyncio.create_task(super().run(call))
        try:
            while not response.done():
                await asyncio.wait([response], timeout=POLL_INTERVAL)
                self._failures.raise_first()
            return response.result()
        finally:
            response.cancel()
