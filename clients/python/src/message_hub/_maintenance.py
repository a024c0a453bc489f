"""Recovers branches and prunes records from a background thread."""

import asyncio
import itertools
import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Any, TypeVar

from ._calls import Call
from ._config import Config
from ._database import Database
from ._participant import Participant
from ._pruning import TABLES, Pruner
from ._tracing import untraced
from ._transport import Transport

logger = logging.getLogger("message_hub")

T = TypeVar("T")

_ROUND_SECONDS = 60
_ROUNDS_PER_PRUNE = 60


class Maintenance:
    """Runs until it is closed, or until the application's event loop is."""

    def __init__(
        self,
        config: Config,
        service: str,
        databases: set[Database[Any]],
        participant: Participant[Any] | None,
        loop: asyncio.AbstractEventLoop | None,
    ) -> None:
        self._config = config
        self._service = service
        self._databases = databases
        self._participant = participant
        self._loop = loop
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="message-hub-maintenance", daemon=True)
        if databases:
            self._thread.start()

    @property
    def is_running(self) -> bool:
        is_loop_closed = self._loop is not None and self._loop.is_closed()
        return self._thread.is_alive() and not self._closed.is_set() and not is_loop_closed

    def close(self) -> None:
        self._closed.set()

    def _run(self) -> None:
        with closing(Transport(self._config)) as transport, untraced():
            get = partial(self._get, transport)
            for number in itertools.count():
                self._closed.wait(_ROUND_SECONDS)
                if not self.is_running:
                    return

                self._recover(get)
                if number % _ROUNDS_PER_PRUNE == 0:
                    self._prune(get)

    def _recover(self, get: Callable[[str], Any]) -> None:
        participant = self._participant
        if participant is None or participant._database not in self._databases:
            return

        with self._logging_errors("recover branches"):
            for branch in participant._recover(get, partial(self._use, participant._database)):
                logger.error(
                    "the hub does not know the transaction %s: settle its prepared branch %s by hand",
                    branch.transaction_id,
                    branch.id,
                )

    def _prune(self, get: Callable[[str], Any]) -> None:
        for database, table in itertools.product(self._databases, TABLES):
            with self._logging_errors(f"prune {table}"):
                Pruner(self._service, get, partial(self._execute, database)).prune(table)

    def _get(self, transport: Transport, path: str) -> Any:
        self._require_running()
        return transport.run(Call("GET", path))

    def _execute(self, database: Database[Any], sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        return self._use(database, partial(database._execute, sql, *parameters))

    def _use(self, database: Database[Any], function: Callable[[], T]) -> T:
        self._require_running()
        return database._submit(function, self._loop).result()

    def _require_running(self) -> None:
        if not self.is_running:
            raise RuntimeError("the application is shutting down")

    @contextmanager
    def _logging_errors(self, task: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            if self.is_running:
                logger.warning("cannot %s; retrying later: %s", task, error)
