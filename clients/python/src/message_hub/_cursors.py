"""A half-read cursor of SQLite keeps its lock after a rollback, and even after its connection is closed."""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from weakref import WeakSet


class Cursors:
    """Those of one transaction. It ignores the cursors of other drivers."""

    def __init__(self) -> None:
        self._cursors: WeakSet[sqlite3.Cursor] = WeakSet()

    def add(self, cursor: object) -> None:
        if isinstance(cursor, sqlite3.Cursor):
            self._cursors.add(cursor)

    def close(self) -> None:
        for cursor in list(self._cursors):
            # Its connection may be closed already.
            with suppress(sqlite3.ProgrammingError):
                cursor.close()

    @contextmanager
    def closing_on_error(self) -> Iterator[None]:
        """The traceback would keep them alive for as long as anything holds the error."""
        try:
            yield
        except BaseException:
            self.close()
            raise


class TrackingConnection(sqlite3.Connection):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.cursors = Cursors()

    def cursor(self, *args: Any, **kwargs: Any) -> Any:
        cursor = super().cursor(*args, **kwargs)
        self.cursors.add(cursor)
        return cursor

    def execute(self, sql: str, parameters: Any = (), /) -> Any:
        # The inherited method bypasses `cursor`.
        return self.cursor().execute(sql, parameters)
