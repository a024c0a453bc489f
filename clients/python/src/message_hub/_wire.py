"""One exchange with a node, whichever library carries it. No I/O."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from ._errors import KEY_IN_PROGRESS
from ._json import loads

CONNECT_SECONDS = 3
# A node or a proxy may drop a connection that has been idle for longer, and without a word.
KEEP_ALIVE_SECONDS = 5
# With less time, an attempt would only turn a certain failure into an unknown outcome.
MIN_ATTEMPT_SECONDS = 0.25


class Request(NamedTuple):
    method: str
    # The node's URL.
    node: str
    # Below /api/v1, with the query.
    path: str
    headers: dict[str, str]
    body: bytes | None
    # Seconds for which the node may be silent.
    timeout: float

    @property
    def url(self) -> str:
        return f"{self.node}/api/v1{self.path}"


class Response(NamedTuple):
    status: int
    # `None` unless it is a JSON object.
    body: dict[str, Any] | None = None
    # Whether an earlier request with the same key had made the result.
    is_repeat: bool = False
    # Seconds, from the header.
    retry_after: int = 0

    @classmethod
    def parse(cls, status: int, headers: Mapping[str, str], content: bytes) -> "Response":
        try:
            body = loads(content)
        except ValueError:
            body = None
        retry_after = headers.get("Retry-After", "")
        return cls(
            status,
            body if isinstance(body, dict) else None,
            headers.get("Idempotent-Replayed") == "true",
            int(retry_after) if retry_after.isdecimal() else 0,
        )

    @property
    def is_success(self) -> bool:
        return self.status == 204 or (200 <= self.status < 300 and self.body is not None)

    @property
    def problem(self) -> dict[str, Any]:
        """Empty unless the hub itself has made the response."""
        return self.body if self.body and str(self.body.get("code")).startswith("HUB-") else {}

    @property
    def is_unknown(self) -> bool:
        """Whether a request that has failed may still have taken effect."""
        problem = self.problem
        return (
            problem.get("outcome") == "unknown"
            or problem.get("code") == KEY_IN_PROGRESS
            # A proxy does not know what the node did.
            or (self.status >= 500 and not (problem and self.status == 503))
        )

    @property
    def is_retriable(self) -> bool:
        # An atomic batch gets 422 for a full backlog, too.
        is_backlog_full = self.status == 422 and "retry_after_ms" in self.problem
        return self.is_unknown or is_backlog_full or self.status in (408, 429, 503)


class NoResponseError(Exception):
    """The request may have reached the node."""

    def __init__(self, cause: BaseException | str) -> None:
        super().__init__(str(cause) or type(cause).__name__)


class NotSentError(NoResponseError):
    """The request has certainly not reached the node."""
