"""Which sends share a request, and what its response means for each of them. No I/O.

What merges is one attempt of a send. Each call keeps its own key, deadline and retries.
"""

import math
from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Generic, TypeVar
from urllib.parse import unquote

from ._json import dump_bytes
from ._tracing import CORRELATION_HEADER
from ._wire import MIN_ATTEMPT_SECONDS, NoResponseError, NotSentError, Request, Response

WaiterT = TypeVar("WaiterT")

# For each node and token. With several, one request that hangs does not stall all sends.
MAX_IN_FLIGHT = 4
MAX_MESSAGES = 500
# A longer queue takes two requests if it can, so that the hub stores one while the other's callers go on.
MAX_UNSPLIT = 32
# Proxies often refuse 1 MB.
MAX_BYTES = 512 << 10
MAX_MESSAGE_BYTES = 128 << 10
MAX_QUEUED = 100_000
MAX_QUEUED_BYTES = 512 << 20

_BATCH = b'{"messages":[%b],"contexts":[%b]}'
_SHARED_HEADERS = ("Authorization", "Content-Type", "User-Agent")

# What an attempt ends with. `None` means that it is to be repeated alone.
Outcome = Response | Exception | None
# The node, and the header with the token.
Destination = tuple[str, str | None]


class QueueFullError(NotSentError):
    """The call fails at once, because its retries would only add to the load."""


def is_mergeable(request: Request) -> bool:
    return request.path == "/messages" and len(request.body or b"") <= MAX_MESSAGE_BYTES


def destination(request: Request) -> Destination:
    return request.node, request.headers.get("Authorization")


class Entry(Generic[WaiterT]):
    """An attempt in the queue or in flight. `waiter` wakes its caller."""

    def __init__(self, request: Request, waiter: WaiterT, now: float) -> None:
        self.request = request
        self.waiter = waiter
        self.message = request.body or b""
        self.context = _context(request.headers)
        self.size = len(self.message) + len(self.context) + len(b",,")
        self.deadline = now + request.timeout
        # After this, too little time is left to begin a request.
        self.expires_at = self.deadline - min(MIN_ATTEMPT_SECONDS, request.timeout / 2)
        # When its request times out, once that has begun.
        self.request_deadline: float | None = None

    def alone(self, now: float) -> Request:
        return self.request._replace(timeout=_time_left(self.deadline, now))


class Batch(Generic[WaiterT]):
    """The entries of one request, which lasts for as long as any of them has time."""

    def __init__(self, entries: list[Entry[WaiterT]], now: float) -> None:
        self.entries = entries
        self._timeout = _time_left(max(entry.deadline for entry in entries), now)
        for entry in entries:
            entry.request_deadline = now + self._timeout

    def request(self) -> Request:
        first = self.entries[0].request
        if len(self.entries) == 1:
            return first._replace(timeout=self._timeout)

        headers = {name: first.headers[name] for name in _SHARED_HEADERS if name in first.headers}
        messages = b",".join(entry.message for entry in self.entries)
        contexts = b",".join(entry.context for entry in self.entries)
        body = _BATCH % (messages, contexts)
        return Request("POST", first.node, "/messages/batch?independent=true", headers, body, self._timeout)

    def outcomes(self, whole: Response | Exception) -> list[tuple[WaiterT, Outcome]]:
        return list(zip((entry.waiter for entry in self.entries), self._split(whole), strict=True))

    def _split(self, whole: Response | Exception) -> list[Outcome]:
        count = len(self.entries)
        if count == 1 or isinstance(whole, Exception):
            return [whole] * count
        if whole.status >= 300:
            # A proxy may have refused the size, or just one of the messages.
            return [None if whole.status >= 400 and not whole.is_retriable else whole] * count

        results = (whole.body or {}).get("results")
        if isinstance(results, list) and len(results) == count and all(map(_is_result, results)):
            return [_as_response(result) for result in results]
        return [NoResponseError(f"a batch got {whole.status}, but not like from a Message Hub")] * count


class _Line(Generic[WaiterT]):
    """The requests and the queue of one destination."""

    def __init__(self) -> None:
        self.in_flight = 0
        self.queue: OrderedDict[Entry[WaiterT], None] = OrderedDict()


class SendQueue(Generic[WaiterT]):
    """Whoever gets `True` from `begin` may have one request in flight at a time, and must call `end`."""

    def __init__(self) -> None:
        self._lines: dict[Destination, _Line[WaiterT]] = {}
        self._count = 0
        self._bytes = 0

    def is_idle(self, to: Destination) -> bool:
        return to not in self._lines

    def has_queued(self, to: Destination) -> bool:
        return to in self._lines and bool(self._lines[to].queue)

    def begin(self, to: Destination) -> bool:
        line = self._line(to)
        if line.in_flight == MAX_IN_FLIGHT:
            return False
        line.in_flight += 1
        return True

    def end(self, to: Destination) -> None:
        self._lines[to].in_flight -= 1
        self._forget_if_idle(to)

    def add(self, entry: Entry[WaiterT]) -> None:
        if self._count == MAX_QUEUED or self._bytes + entry.size > MAX_QUEUED_BYTES:
            raise QueueFullError(f"the queue is full: {self._count} sends with {self._bytes >> 20} MiB wait")
        self._line(destination(entry.request)).queue[entry] = None
        self._count += 1
        self._bytes += entry.size

    def take(
        self, to: Destination, now: float, is_cancelled: Callable[[WaiterT], bool] = lambda _: False
    ) -> Batch[WaiterT] | None:
        """The oldest entries that fit into one request."""
        line = self._lines[to]
        is_split = len(line.queue) > MAX_UNSPLIT and line.in_flight < MAX_IN_FLIGHT
        limit = min(math.ceil(len(line.queue) / 2), MAX_MESSAGES) if is_split else MAX_MESSAGES

        entries: list[Entry[WaiterT]] = []
        size = len(_BATCH)
        for entry in line.queue:
            size += entry.size
            if len(entries) == limit or size > MAX_BYTES:
                break
            entries.append(entry)

        for entry in entries:
            self._remove(line, entry)
        entries = [entry for entry in entries if not is_cancelled(entry.waiter)]
        return Batch(entries, now) if entries else None

    def withdraw(self, entry: Entry[WaiterT]) -> None:
        """For a caller that waits no longer. It does nothing once the entry has left the queue."""
        to = destination(entry.request)
        if (line := self._lines.get(to)) and entry in line.queue:
            self._remove(line, entry)
            self._forget_if_idle(to)

    def expire(self, entry: Entry[WaiterT]) -> NoResponseError | None:
        """The error at `entry.expires_at`. None if its request is about to end, which tells more."""
        if entry.request_deadline is None:
            self.withdraw(entry)
            return NotSentError("timed out behind earlier sends")
        if entry.request_deadline > entry.deadline + MIN_ATTEMPT_SECONDS:
            return NoResponseError("timed out")
        return None

    def _line(self, to: Destination) -> _Line[WaiterT]:
        return self._lines.get(to) or self._lines.setdefault(to, _Line())

    def _remove(self, line: _Line[WaiterT], entry: Entry[WaiterT]) -> None:
        del line.queue[entry]
        self._count -= 1
        self._bytes -= entry.size

    def _forget_if_idle(self, to: Destination) -> None:
        if not self._lines[to].in_flight and not self._lines[to].queue:
            del self._lines[to]


def _time_left(deadline: float, now: float) -> float:
    return max(deadline - now, MIN_ATTEMPT_SECONDS)


def _context(headers: dict[str, str]) -> bytes:
    """What the headers of a lone send say about its message."""
    context = {"idempotency_key": headers["Idempotency-Key"]}
    for name in ("traceparent", "tracestate"):
        if name in headers:
            context[name] = headers[name]
    if CORRELATION_HEADER in headers:
        context["correlation_id"] = unquote(headers[CORRELATION_HEADER])
    return dump_bytes(context)


def _is_result(result: object) -> bool:
    return isinstance(result, dict) and (
        isinstance(result.get("status"), int) if "code" in result else "id" in result
    )


def _as_response(result: dict[str, Any]) -> Response:
    if "code" in result:
        return Response(result["status"], result)
    return Response(202, result, result.get("replayed") is True)
