"""Runs the SDK's blocking code in SQLAlchemy's greenlet, as `AsyncSession` runs that of `Session`."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from sqlalchemy import MetaData
from sqlalchemy.util import await_only, greenlet_spawn

from .._async_client import AsyncHub
from .._batches import Outbox
from .._database import DATABASE_ATTRIBUTE, AsyncDatabase
from .._message import ContentT, Message
from .._pruning import RETENTION, Pruner
from .._runtime import background_loop
from ._database import SessionAdapter

# The import needs greenlet, which a program with blocking sessions may lack.
if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker

T = TypeVar("T")
SessionT = TypeVar("SessionT", bound="AsyncSession")


class AsyncSQLAlchemyDatabase(AsyncDatabase[SessionT]):
    """PostgreSQL or SQLite through an `async_sessionmaker`. Handlers are async, and get an `AsyncSession`."""

    def __init__(self, sessions: "async_sessionmaker[SessionT]") -> None:
        if not hasattr(getattr(sessions, "class_", None), "sync_session_class"):
            raise TypeError("pass an async_sessionmaker, or use SQLAlchemyDatabase for a sessionmaker")
        self._blocking: _GreenletAdapter[SessionT] = _GreenletAdapter(sessions)

    @property
    def metadata(self) -> MetaData:
        """The SDK's tables, for Alembic's `target_metadata` or for `create_all`."""
        return self._blocking.metadata

    def transaction(self) -> AbstractAsyncContextManager[SessionT]:
        """Like `Database.transaction`."""
        return _GreenletBlock(self._blocking.transaction())

    def outbox(self, hub: AsyncHub) -> AbstractAsyncContextManager[tuple[SessionT, Outbox]]:
        """Like `Database.outbox`."""
        if not isinstance(hub, AsyncHub):
            raise TypeError("an async database needs an AsyncHub")
        outbox = Outbox(
            hub.service, lambda call: await_only(hub._transport.run(call)), hub.outbox()._check_sender
        )
        return _GreenletBlock(self._blocking._with_outbox(outbox))

    def once(
        self, handler: Callable[[Message[ContentT], SessionT], Awaitable[object]]
    ) -> Callable[[Message], Coroutine[Any, Any, Any]]:
        """Like `Database.once`."""
        run_blocking = self._blocking.once(handler)

        async def run(message: Message) -> Any:
            return await greenlet_spawn(run_blocking, message)

        vars(run)[DATABASE_ATTRIBUTE] = self._blocking
        return run

    async def prune(self, older_than: timedelta = RETENTION, *, hub: AsyncHub | None = None) -> None:
        """Like `Database.prune`."""
        pruner = None
        if hub:
            pruner = Pruner(
                hub.service, lambda path: await_only(hub.call("GET", path)), self._blocking._execute
            )

        await greenlet_spawn(self._blocking._prune, older_than, pruner)


class _GreenletAdapter(SessionAdapter[SessionT]):
    _is_async = True

    def _check_function(self, function: Callable[..., object]) -> None:
        """Only the call shows whether a lambda or a decorated function is async."""

    def _call(self, function: Callable[[T, SessionT], object], argument: T, connection: SessionT) -> object:
        work = function(argument, connection)
        if not inspect.isawaitable(work):
            raise TypeError("a function that gets an AsyncSession must be async")
        return super()._call(lambda *_: await_only(work), argument, connection)

    def _submit(self, function: Callable[[], T], loop: asyncio.AbstractEventLoop | None) -> Future[T]:
        # The engine's connections belong to the loop in which the handlers run.
        return asyncio.run_coroutine_threadsafe(greenlet_spawn(function), loop or background_loop.get())


class _GreenletBlock(Generic[T]):
    def __init__(self, block: AbstractContextManager[T]) -> None:
        self._block = block

    async def __aenter__(self) -> T:
        return await greenlet_spawn(self._block.__enter__)

    async def __aexit__(self, *error: Any) -> bool | None:
        return await greenlet_spawn(self._block.__exit__, *error)
