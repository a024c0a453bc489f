"""When a consumer calls the hub, what it asks for, and which message starts next. No I/O.

It fetches ahead only what its handlers will start within two round trips, so that it hides no work from
other consumers.
"""

from collections import OrderedDict, deque
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ._message import Message
from ._reports import Report, release

_MAX_AHEAD = 1000
_MAX_REPORTS = 1000
_MAX_REPORT_BYTES = 512 << 10
_MAX_REPORTING_CALLS = 2
# With only one, the handlers run out of messages whenever a call is a little late.
_ROUND_TRIPS_AHEAD = 2
# A slower handler gets nothing ahead, and a longer round trip counts as this long.
_QUICK_SECONDS = 0.1
_MAX_WAIT_SECONDS = 0.5
# The weight of a new sample in a moving average.
_WEIGHT = 0.2


@dataclass(eq=False)
class Fetch:
    """One `receive`. Without reports, it is a long poll."""

    max: int
    ahead: int
    reports: list[Report]


class Received(NamedTuple):
    message: Message
    at: float


class Pacer:
    def __init__(self, concurrency: int, lease_seconds: float) -> None:
        self._concurrency = concurrency
        self._max_wait = min(_MAX_WAIT_SECONDS, lease_seconds / 3)
        self._running = 0
        # They have their slots, and start at once.
        self._urgent: list[Received] = []
        # Those that were fetched ahead, by id, oldest first.
        self._waiting: OrderedDict[str, Received] = OrderedDict()
        self._reports: deque[Report] = deque()
        self._in_flight: list[Fetch] = []
        self._round_trip: float | None = None
        self._handler_time: float | None = None
        self.is_stopping = False

    @property
    def unconfirmed(self) -> list[Report]:
        """The results that the hub may still lack."""
        return [*(report for fetch in self._in_flight for report in fetch.reports), *self._reports]

    @property
    def is_fetching(self) -> bool:
        return bool(self._in_flight)

    def report(self, report: Report) -> None:
        self._reports.append(report)

    def on_handler_end(self, seconds: float) -> None:
        self._running -= 1
        self._handler_time = _average(self._handler_time, seconds)

    def on_response(
        self, fetch: Fetch, messages: Sequence[Message], running: Container[str], sent_at: float, now: float
    ) -> None:
        """A message whose id is in `running` or waits already is not started twice."""
        self._in_flight.remove(fetch)
        if fetch.reports:
            self._round_trip = _average(self._round_trip, min(now - sent_at, _QUICK_SECONDS))

        for index, message in enumerate(messages):
            self._waiting.pop(message.id, None)
            if message.id in running:
                continue
            if index < fetch.max:
                self._urgent.append(Received(message, now))
            else:
                self._waiting[message.id] = Received(message, now)

    def on_failure(self, fetch: Fetch, *, keeps_reports: bool) -> None:
        self._in_flight.remove(fetch)
        if keeps_reports:
            self._reports.extendleft(reversed(fetch.reports))

    def take_startable(self, now: float) -> list[Received]:
        """The messages to start now. It releases those that must not start any more."""
        startable, self._urgent = self._urgent, []
        if self.is_stopping:
            for received in (*startable, *self._waiting.values()):
                self._release(received)
            self._waiting.clear()
            return []

        while self._waiting and now - next(iter(self._waiting.values())).at > self._max_wait:
            self._release(self._waiting.popitem(last=False)[1])
            self._handler_time = None

        for _ in range(min(self._free_slots() - len(startable), len(self._waiting))):
            startable.append(self._waiting.popitem(last=False)[1])
        self._running += len(startable)
        return startable

    def next_fetch(self) -> Fetch | None:
        """The call to make now, after `take_startable`."""
        free, wanted = (0, 0) if self.is_stopping else (self._free_slots(), self._wanted())
        if self._reports:
            if sum(bool(fetch.reports) for fetch in self._in_flight) == _MAX_REPORTING_CALLS:
                return None
        elif free == 0 or any(map(_defers_long_poll, self._in_flight)):
            return None

        reports = self._take_reports()
        # Large replies would pile up if each call brought more messages than it reports.
        fetch = Fetch(0, 0, reports) if self._reports else Fetch(free, wanted, reports)
        self._in_flight.append(fetch)
        return fetch

    def _free_slots(self) -> int:
        return self._concurrency - self._running - sum(fetch.max for fetch in self._in_flight)

    def _wanted(self) -> int:
        if self._round_trip is None or self._handler_time is None or self._handler_time > _QUICK_SECONDS:
            return 0
        # A coarse clock can measure no time at all.
        rate = self._concurrency / max(self._handler_time, 1e-6)
        needed = int(rate * _ROUND_TRIPS_AHEAD * self._round_trip)
        coming = len(self._waiting) + sum(fetch.ahead for fetch in self._in_flight)
        return max(0, min(needed - coming, _MAX_AHEAD))

    def _take_reports(self) -> list[Report]:
        taken: list[Report] = []
        size = 0
        while self._reports and len(taken) < _MAX_REPORTS:
            size += len(self._reports[0].body) + len(b",")
            if taken and size > _MAX_REPORT_BYTES:
                break
            taken.append(self._reports.popleft())
        return taken

    def _release(self, received: Received) -> None:
        self.report(release(received.message.id, received.message.attempt))


def _defers_long_poll(fetch: Fetch) -> bool:
    """One is enough. And it would hold all free slots, while what this call fetches ahead needs one."""
    return not fetch.reports or (fetch.max == 0 and fetch.ahead > 0)


def _average(average: float | None, sample: float) -> float:
    return sample if average is None else average + _WEIGHT * (sample - average)
