"""Where a receiver remembers the messages that it has handled."""

import threading
from collections import OrderedDict
from typing import Protocol


class Inbox(Protocol):
    """Maps the id of each handled message to its reply. Several threads use it."""

    def get(self, message_id: str, /) -> str | bytes | None: ...

    def set(self, message_id: str, reply: str, /) -> object: ...


class MemoryInbox:
    """Remembers the newest messages of this process."""

    def __init__(self, capacity: int = 10_000) -> None:
        self._capacity = capacity
        self._replies: OrderedDict[str, str] = OrderedDict()
        self._lock = threading.Lock()

    def get(self, message_id: str, /) -> str | None:
        with self._lock:
            return self._replies.get(message_id)

    def set(self, message_id: str, reply: str, /) -> None:
        with self._lock:
            self._replies[message_id] = reply
            if len(self._replies) > self._capacity:
                self._replies.popitem(last=False)
