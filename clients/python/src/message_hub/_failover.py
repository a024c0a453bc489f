"""Which node a call goes to next, after which delay, and what its failures add up to. No I/O."""

import logging
import random
import time
from typing import Any

from ._calls import Call, header_key
from ._config import Config, TokenError
from ._errors import (
    ROLLED_BACK,
    HubError,
    NotAcceptedError,
    RolledBackError,
    UnknownOutcomeError,
    describe,
    is_partly_accepted,
)
from ._json import Encoded, dump_bytes
from ._merging import QueueFullError
from ._tracing import inherited
from ._wire import MIN_ATTEMPT_SECONDS, NoResponseError, NotSentError, Request, Response

logger = logging.getLogger("message_hub")

_INITIAL_BACKOFF = 0.1
_MAX_BACKOFF = 2
_SENDING_PATHS = ("/messages", "/transactions", "/sagas")
_UNREACHABLE = "Check that the hub runs, and that MESSAGE_HUB_URL names its nodes."
_TOO_MANY = "Limit how many sends your program has open at a time."
_UNTRUSTED = "If the nodes use your own certificate authority, name it in MESSAGE_HUB_CA_FILE."


class Failover:
    """The attempts of one call. Each has the same idempotency key and the same bytes."""

    def __init__(self, config: Config, call: Call) -> None:
        self._config = config
        self._call = call
        # A call that outlasts a test must not follow its client to another hub.
        self._urls = config.urls
        self._body = (
            call.body if call.body is None or isinstance(call.body, Encoded) else dump_bytes(call.body)
        )
        may_send = call.method == "POST" and call.path.startswith(_SENDING_PATHS)
        self._inherited = inherited().headers() if may_send else {}
        timeout = call.timeout or config.timeout + call.wait
        self._deadline = time.monotonic() + timeout
        # A node that hangs must leave time for the others.
        self._attempt_timeout = call.wait + min(timeout, config.timeout) / len(self._urls)
        self.node = config.preferred % len(self._urls)
        self._failures = 0
        self._backoff = _INITIAL_BACKOFF
        self._retry_after = 0.0
        self._may_have_succeeded = False
        self._problem: dict[str, Any] = {}
        self._token_error: BaseException | None = None
        self.result: Any = None
        # Whether an earlier request with the same key had made the result.
        self.is_repeat = False

    @property
    def url(self) -> str:
        return self._urls[self.node]

    def request(self) -> Request:
        """The next attempt."""
        self._token_error = None
        key = header_key(self._call.key)
        headers = self._config.authorization(self.url)
        headers |= {"Idempotency-Key": key, "User-Agent": "message-hub-python"}
        if self._body is not None:
            headers["Content-Type"] = "application/json"
        seconds = max(min(self._attempt_timeout, self._deadline - time.monotonic()), MIN_ATTEMPT_SECONDS)
        headers |= self._inherited | self._call.headers
        return Request(self._call.method, self.url, self._call.path, headers, self._body, seconds)

    def on_response(self, response: Response) -> float | None:
        """Like `on_error`, but returns `None` once `result` is set."""
        if response.is_success:
            self.result, self.is_repeat = response.body, response.is_repeat
            return None

        detail = f"{self.url} responded with {response.status}, but not like a Message Hub"
        self._problem = dict(response.problem) or {"status": response.status, "detail": detail}
        self._may_have_succeeded |= response.is_unknown or is_partly_accepted(self._problem)
        if not response.is_retriable:
            raise self._error()
        milliseconds = self._problem.get("retry_after_ms", response.retry_after * 1000)
        self._retry_after = max(self._retry_after, milliseconds / 1000)
        return self._next_delay()

    def on_error(self, error: NoResponseError | TokenError) -> float:
        """Returns the delay before the next attempt. Raises if the call has failed."""
        if isinstance(error, TokenError):
            self._token_error = error.__cause__
            self._problem = {"detail": str(error)}
            return self._next_delay()

        if isinstance(error, QueueFullError):
            self._problem = {"detail": str(error), "cure": _TOO_MANY}
            raise self._error()

        self._may_have_succeeded |= not isinstance(error, NotSentError)
        # What another node has said tells more.
        if "code" not in self._problem:
            self._problem = {
                "detail": f"no response from {self.url}: {error}",
                "cure": _UNTRUSTED if "CERTIFICATE_VERIFY_FAILED" in str(error) else _UNREACHABLE,
            }
        return self._next_delay()

    def _next_delay(self) -> float:
        nodes = len(self._urls)
        self._failures += 1
        self.node = self._config.preferred = (self.node + 1) % nodes
        if self._may_have_succeeded and not self._call.is_idempotent:
            raise self._error()

        delay = 0.0
        if self._failures % nodes == 0:
            delay = max(self._retry_after, self._backoff * random.uniform(0.5, 1))
            self._backoff = min(self._backoff * 2, _MAX_BACKOFF)
            self._retry_after = 0
        left = self._deadline - time.monotonic()
        if delay + MIN_ATTEMPT_SECONDS >= left:
            raise self._error()
        if self._failures == 3 * nodes:
            logger.warning("%s; retrying for up to %.0f s", self._problem["detail"], left)
        return delay

    def _error(self) -> BaseException:
        lacks_hub_or_token = "code" not in self._problem or self._problem.get("status") == 401
        if lacks_hub_or_token and self._config.dev and (cure := self._config.dev.stale_file_cure()):
            self._problem["cure"] = cure

        text = describe(self._problem)
        if self._problem.get("code") == ROLLED_BACK:
            return RolledBackError(text, self._problem)
        if is_partly_accepted(self._problem):
            return HubError(text, self._problem)
        # A refusal says nothing about an earlier attempt: the token may have expired in between.
        if self._may_have_succeeded and self._call.method != "GET":
            return UnknownOutcomeError(f"the outcome is unknown: {text}", self._problem, self._call.key)
        return self._token_error or NotAcceptedError(text, self._problem)
