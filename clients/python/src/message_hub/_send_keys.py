"""The idempotency keys of what a handler sends. Its retry derives the same ones, and so doubles nothing."""

import hashlib
import json
import os
import threading


class SendKeys:
    """The keys of one attempt. Any thread may use it."""

    def __init__(self, service: str | None, delivered_key: str, snoozes: int) -> None:
        # A handler that snoozes has not failed, so its next run sends anew.
        self._origin = [service, delivered_key, snoozes]
        # An id begins with the time, which keeps the hub's index of keys compact.
        self._prefix = delivered_key.replace("-", "")[:12]
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._counts: dict[str, int] = {}
        self._given_back: list[str] = []

    @property
    def is_forked(self) -> bool:
        """Each child would count on its own, and so take the send of another for its own repeat."""
        return os.getpid() != self._pid

    def take(self, path: str, values: object) -> str:
        """Equal requests get consecutive keys. The order of fields does not count."""
        request = json.dumps([*self._origin, path, values], sort_keys=True)
        stem = f"{self._prefix}-{hashlib.sha256(request.encode()).hexdigest()[:32]}-"

        with self._lock:
            if key := next((key for key in self._given_back if key.startswith(stem)), None):
                self._given_back.remove(key)
                return key
            self._counts[stem] = self._counts.get(stem, 0) + 1
            return f"{stem}{self._counts[stem]}"

    def give_back(self, key: str) -> None:
        """For a call that has failed: the next equal one tries it again."""
        with self._lock:
            self._given_back.append(key)

    def reserve(self, key: str) -> None:
        """For a key that the handler passes, which may be that of a failed call."""
        with self._lock:
            if key in self._given_back:
                self._given_back.remove(key)
