"""A participant of distributed transactions: the state table of its branches."""

import json
import logging
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from functools import partial
from typing import TYPE_CHECKING, Any, Generic

from ._calls import path
from ._database import AsyncDatabase, ConnectionT, Database, blocking
from ._errors import HubError
from ._http import Response
from ._json import dumps
from ._message import Reject, Retry
from ._outcome import require_done
from ._signatures import check_call

if TYPE_CHECKING:
    from ._client import Hub

logger = logging.getLogger("message_hub")

_ROW = "WHERE tx_id = ? AND branch_id = ?"
_UNKNOWN = Response.error(404, "no such branch")


@dataclass(frozen=True)
class Branch:
    """This service's part of a transaction. All participants get `metadata`, only this one `own_metadata`."""

    transaction_id: str
    id: str
    metadata: dict[str, Any]
    own_metadata: dict[str, Any]


@dataclass(frozen=True)
class BranchCall:
    phase: str
    branch: Branch
    epoch: int
    deadline: str


class Participant(Generic[ConnectionT]):
    """Takes part in transactions. Each function runs in one local transaction with its branch's new state.

    `prepare` reserves what the work needs, or raises `Reject` to vote no. Only after a yes, either `commit`
    does the work, or `abort` releases the reservation. The hub retries these two until they succeed.
    """

    def __init__(
        self,
        database: Database[ConnectionT] | AsyncDatabase[ConnectionT],
        *,
        prepare: Callable[[Branch, ConnectionT], object],
        commit: Callable[[Branch, ConnectionT], object],
        abort: Callable[[Branch, ConnectionT], object],
    ) -> None:
        self._database = blocking(database)
        self._steps = {"prepare": prepare, "commit": commit, "abort": abort}
        for step in self._steps.values():
            self._database._check_function(step)
            check_call(step, ["branch", "transaction"], "Each function of a participant takes both")

    def recover(self, hub: "Hub") -> list[Branch]:
        """Asks the hub about prepared branches past their deadline, and follows its decisions.

        Returns the branches that the hub does not know. A person has to settle those.
        """
        if self._database._is_async:
            raise TypeError("with an async database, Receiver(participant=..., hub=...) recovers by itself")
        return self._recover(partial(hub.call, "GET"), lambda function: function())

    def _recover(self, get: Callable[[str], Any], run: Callable[[Callable[[], Any]], Any]) -> list[Branch]:
        """`get` reads a path of the hub, and `run` calls a function that uses the database."""
        sql = (
            "SELECT tx_id, branch_id, metadata, epoch, deadline FROM hub_branch"
            " WHERE state = 'prepared' AND deadline < ?"
        )
        overdue = run(partial(self._database._execute, sql, datetime.now(timezone.utc).isoformat()))

        unknown = []
        for transaction_id, branch_id, metadata, epoch, deadline in overdue:
            branch = Branch(transaction_id, branch_id, *json.loads(metadata))
            try:
                outcome = get(path("transactions", transaction_id, "outcome"))["outcome"]
            except HubError as error:
                if error.status not in (404, 410):
                    raise
                unknown.append(branch)
                continue
            if phase := {"committed": "commit", "aborted": "abort"}.get(outcome):
                run(partial(self._answer, BranchCall(phase, branch, epoch, deadline)))
        return unknown

    def _answer(self, call: BranchCall) -> Response:
        try:
            with self._database.transaction() as connection:
                if call.phase == "status":
                    return self._status(call.branch, connection)
                return self._advance(call, connection)
            # Reached after `psycopg.Rollback`, which the block swallows.
            raise Retry("the step was rolled back")
        except (Reject, Retry) as error:
            # As a 409, this would tell the hub that the branch has done the opposite.
            logger.warning(
                "%s of %s failed, and will be retried: %s", call.phase, call.branch.transaction_id, error
            )
            return Response.error(503, str(error))

    def _status(self, branch: Branch, connection: ConnectionT) -> Response:
        rows = self._database._query(
            connection, f"SELECT state FROM hub_branch {_ROW}", branch.transaction_id, branch.id
        )
        return Response.state(rows[0][0]) if rows else _UNKNOWN

    def _advance(self, call: BranchCall, connection: ConnectionT) -> Response:
        query = self._database._query
        branch = call.branch
        key = (branch.transaction_id, branch.id)
        # Locks the row, even a new one. The state `new` is never committed.
        [(state, epoch, reason)] = query(
            connection,
            "INSERT INTO hub_branch (tx_id, branch_id, state, epoch, deadline, metadata)"
            " VALUES (?, ?, 'new', ?, ?, ?) ON CONFLICT (tx_id, branch_id)"
            " DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, epoch, reason",
            *key,
            call.epoch,
            call.deadline,
            dumps([branch.metadata, branch.own_metadata]),
        )
        if epoch > call.epoch:
            return Response.error(409, "stale_epoch")

        match state, call.phase:
            case "new", "prepare":
                state, reason = self._vote(branch, connection)
            case "new", "abort":
                state = "aborted"
            case "new", _:
                query(connection, f"DELETE FROM hub_branch {_ROW}", *key)
                return _UNKNOWN
            case "prepared", "commit" | "abort":
                require_done(self._database._call(self._steps[call.phase], branch, connection))
                state = "committed" if call.phase == "commit" else "aborted"
        query(
            connection,
            f"UPDATE hub_branch SET state = ?, epoch = ?, reason = ? {_ROW}",
            state,
            call.epoch,
            reason,
            *key,
        )

        if (state == "aborted") == (call.phase == "abort"):
            return Response.state(state)
        return Response.error(409, reason or f"the branch is {state}")

    def _vote(self, branch: Branch, connection: ConnectionT) -> tuple[str, str | None]:
        try:
            with self._database._savepoint(connection, "hub_prepare"):
                result = self._database._call(self._steps["prepare"], branch, connection)
                require_done(Reject("prepare returned False") if result is False else result)
        except Reject as rejection:
            return "aborted", str(rejection)
        return "prepared", None
