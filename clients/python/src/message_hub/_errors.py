"""How a call to the hub can fail."""

from collections.abc import Mapping
from typing import Any

from .types import BranchVote, FieldProblem

NO_SERVICE = "HUB-1301"
HEARTBEAT_UNKNOWN = "HUB-1307"
HEARTBEAT_NOT_EXPECTED = "HUB-1308"
NO_MESSAGE = "HUB-1201"
MESSAGE_CONFLICT = "HUB-1203"
KEY_IN_PROGRESS = "HUB-1205"
BATCH_REFUSED = "HUB-1209"
BATCH_INCOMPLETE = "HUB-1215"
NO_TRANSACTION = "HUB-1601"
TRANSACTION_FORGOTTEN = "HUB-1602"
ROLLED_BACK = "HUB-1612"
NO_SAGA = "HUB-1701"


class HubError(Exception):
    """A call failed. `problem` is the last error response, and empty if there was none."""

    def __init__(self, message: str, problem: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        self.problem = problem or {}
        self.status: int | None = self.problem.get("status")
        self.code: str | None = self.problem.get("code")
        self.cure: str | None = self.problem.get("cure")
        self.errors: list[FieldProblem] = self.problem.get("errors", [])


class NotAcceptedError(HubError):
    """The call certainly had no effect."""


class RolledBackError(NotAcceptedError):
    """The transaction was rolled back."""

    @property
    def votes(self) -> list[BranchVote]:
        """What each participant voted, and why."""
        return list(self.problem.get("votes", []))


class UnknownOutcomeError(HubError):
    """The call may have taken effect. Repeat it with this `idempotency_key`, and it takes effect once."""

    def __init__(
        self, message: str, problem: Mapping[str, Any] | None = None, idempotency_key: str = ""
    ) -> None:
        super().__init__(message, problem)
        self.idempotency_key = idempotency_key


class ReplyError(HubError):
    """The hub accepted a request, but has no successful reply. `reply` is the body of a rejection."""

    def __init__(self, message: str, outcome: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        outcome = outcome or {}
        self.message_id: str = outcome.get("id", "")
        self.message_status: str = outcome.get("status", "")
        self.reply: Any = outcome.get("reply", {}).get("body")


class ReplyTimeoutError(ReplyError):
    """The reply did not arrive in time. The hub keeps trying to deliver the request."""


class SagaStepCompensated(Exception):
    """This service has compensated or refused the step, so undo what the signal was to confirm.

    No signal is sent, and the transaction can go on.
    """

    def __init__(self, saga_id: str, step: str) -> None:
        super().__init__(saga_id, step)
        self.saga_id = saga_id
        self.step = step

    def __str__(self) -> str:
        return f"the step {self.step} of the saga {self.saga_id} is compensated or refused already"


class DroppedReplyError(Exception):
    """The step's action has succeeded, but its saga has not kept the reply."""

    def __init__(self, step: str) -> None:
        super().__init__(step)
        self.step = step

    def __str__(self) -> str:
        return f"the saga has not kept the reply of the step {self.step}"


def is_partly_accepted(problem: Mapping[str, Any]) -> bool:
    """Whether the hub has refused some messages of a batch, and stored the others."""
    return problem.get("code") == BATCH_INCOMPLETE and any("code" not in one for one in problem["results"])


def describe(problem: Mapping[str, Any]) -> str:
    """A problem as the text of an error."""
    detail = problem["detail"]
    lines = [f"{problem['code']}: {detail}" if "code" in problem else detail]
    lines += [
        f"{one['pointer']}: {one['detail']}"
        for one in problem.get("errors", [])
        if one["detail"] not in detail
    ]
    lines += [
        f"{vote['branch']}: {vote['reason']}"
        for vote in problem.get("votes", [])
        if (vote.get("reason") or "") not in detail
    ]
    lines += [
        describe(one) for one in problem.get("results", []) if one.get("code") not in (None, BATCH_REFUSED)
    ]
    if "cure" in problem:
        lines.append(problem["cure"])
    return "\n  ".join(lines)
