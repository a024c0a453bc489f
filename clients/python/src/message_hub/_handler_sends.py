"""Gives the sends of a running handler their keys, and tells its repeats. No I/O."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from ._attempt import current_attempt
from ._calls import Call
from ._json import dumps

logger = logging.getLogger("message_hub")


class Send:
    """A send, publication, batch or saga. Run `next_call` until `is_done` takes its result."""

    def __init__(self, call: Call) -> None:
        attempt = current_attempt.get()
        if attempt and not attempt.derives_keys:
            attempt = None
        if attempt and not call.is_key_random:
            attempt.send_keys.reserve(call.key)

        self._attempt = attempt if call.is_key_random else None
        self._is_saga = call.path == "/sagas"
        self._call = call
        if self._attempt:
            # The hub compares the repeat of a saga byte for byte.
            values = json.loads(dumps(call.body), object_hook=_sorted if self._is_saga else None)
            self._call = replace(call, body=values)

    @contextmanager
    def next_call(self) -> Iterator[Call]:
        if self._attempt is None:
            yield self._call
            return

        keys = self._attempt.send_keys
        key = keys.take(self._call.path, self._call.body)
        try:
            yield replace(self._call, key=key)
        except BaseException:
            keys.give_back(key)
            raise

    def is_done(self, result: Any, is_repeat: bool) -> bool:
        if self._attempt is None or not is_repeat:
            return True
        # Its work is undone, so the next key starts it anew.
        if self._is_saga and result["status"] in ("compensating", "compensated"):
            return False

        first = result["results"][0] if "results" in result else result
        logger.warning(
            "the handler of %s repeats a call that has made %s, so nothing is sent again."
            " To send anyway, pass an `idempotency_key`",
            self._attempt.message_id,
            first["id"],
        )
        return True


def _sorted(fields: dict[str, Any]) -> dict[str, Any]:
    return dict(sorted(fields.items()))
