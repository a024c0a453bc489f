"""The interface through which the SDK uses the transactions of an ORM."""

import re
from abc import abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from ._commits import databases
from ._database import ConnectionT, Database
from ._scope import NOT_COMMITTED, join_or_begin

_ENDS_TRANSACTION = re.compile(
    r"(^\s*(/\*[^*]*\*/\s*)?(COMMIT|END|ROLLBACK)|;\s*COMMIT)(\s+(WORK|TRANSACTION))?[\s;]*$", re.IGNORECASE
)
_QUOTED_OR_COMMENT = re.compile(r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/""", re.DOTALL)
# At the start of a statement, or in or after a WITH clause.
_WRITE = re.compile(
    r"^\s*(REPLACE|TRUNCATE|CALL)\b|(^|[;()])\s*(INSERT|UPDATE|DELETE|MERGE)\s", re.IGNORECASE
)


class DatabaseAdapter(Database[ConnectionT]):
    """Three methods give an ORM `once`, saga steps, participants and the outboxes. It creates no tables."""

    def __init__(self) -> None:
        databases.add(self)

    @abstractmethod
    def begin(self) -> AbstractContextManager[ConnectionT]:
        """A transaction that commits when the block ends. It yields what a handler gets."""

    @abstractmethod
    def savepoint(self, connection: ConnectionT) -> AbstractContextManager[object]:
        """A savepoint that an exception rolls back. It must raise if the block's work is not kept."""

    @abstractmethod
    def execute(
        self, connection: ConnectionT, sql: str, parameters: Sequence[Any]
    ) -> Sequence[Sequence[Any]]:
        """Runs a statement with `?` for each parameter. Returns its rows, if it has any."""

    def transaction(self) -> AbstractContextManager[ConnectionT]:
        return join_or_begin(self, self._begin)

    @contextmanager
    def _begin(self) -> Iterator[ConnectionT]:
        with self.begin() as connection:
            # With any driver, the release fails if the transaction has been aborted, ended or replaced.
            self._query(connection, "SAVEPOINT hub_intact")
            yield connection
            try:
                self._query(connection, "RELEASE SAVEPOINT hub_intact")
            except Exception as error:
                raise RuntimeError(NOT_COMMITTED) from error

    @contextmanager
    def _savepoint(self, connection: ConnectionT, name: str) -> Iterator[None]:
        closed = None
        with self.savepoint(connection):
            try:
                yield
            except GeneratorExit as error:
                # A rollback would also undo what the loop over the generator has done.
                closed = error
        if closed:
            raise closed

    def _query(self, connection: ConnectionT, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        return [tuple(row) for row in self.execute(connection, sql, parameters)]


def refuse_transaction_end(sql: object) -> None:
    if isinstance(sql, str) and _ENDS_TRANSACTION.search(sql):
        raise RuntimeError("no statement may end this transaction: return to commit, or raise to roll back")


def is_write(sql: object) -> bool:
    return isinstance(sql, str) and _WRITE.search(_QUOTED_OR_COMMENT.sub(" ", sql)) is not None
