"""Where a receiver remembers the messages that it has handled."""

import sys
import threading
from collections import OrderedDict
from typing import Protocol

from ._outcome import DROPPED_REPLY
from ._runtime import PerProcess


class Inbox(Protocol):
    """Maps the id of each handled message, and its `idempotency_key`, to its reply. Threads share it."""

    def get(self, message_id: str, /) -> str | bytes | None: ...

    def set(self, message_id: str, reply: str, /) -> object: ...


class MemoryInbox:
    """Remembers the newest messages of this process. Above `max_bytes`, the oldest lose their replies."""

    def __init__(self, capacity: int = 10_000, max_bytes: int = 8 << 20) -> None:
        self._capacity = capacity
        self._max_bytes = max_bytes
        self._replies: OrderedDict[str, str] = OrderedDict()
        # The size of each reply that is worth dropping, oldest first.
        self._sizes: OrderedDict[str, int] = OrderedDict()
        self._bytes = 0
        self._lock = PerProcess(threading.Lock)

    def get(self, message_id: str, /) -> str | None:
        with self._lock.get():
            return self._replies.get(message_id)

    def set(self, message_id: str, reply: str, /) -> None:
        with self._lock.get():
            self._replies[message_id] = reply
            self._bytes -= self._sizes.pop(message_id, 0)
            if len(reply) > len(DROPPED_REPLY):
                self._sizes[message_id] = sys.getsizeof(reply)
                self._bytes += self._sizes[message_id]

            if len(self._replies) > self._capacity:
                oldest, _ = self._replies.popitem(last=False)
                self._bytes -= self._sizes.pop(oldest, 0)

            while self._bytes > self._max_bytes:
                oldest, size = self._sizes.popitem(last=False)
                self._replies[oldest] = DROPPED_REPLY
                self._bytes -= size
