"""Answers the calls that the hub makes to a service."""

import asyncio
import logging
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from standardwebhooks import WebhookVerificationError

from ._adapter import DatabaseAdapter
from ._config import Config
from ._database import DATABASE_ATTRIBUTE, AsyncDatabase, Database, blocking
from ._handlers import Handler, Handlers, Result
from ._http import AsgiApp, Response, WsgiApp, asgi_app, wsgi_app
from ._inbox import Inbox, MemoryInbox
from ._maintenance import Maintenance
from ._message import Message
from ._outcome import DROPPED_REPLY, NO_REPLY, classify
from ._participant import BranchCall, Participant
from ._runtime import PerProcess
from ._warnings import warn_once
from ._webhooks import CheckBack, Verifier

if TYPE_CHECKING:
    from ._async_client import AsyncHub
    from ._client import Hub

logger = logging.getLogger("message_hub")

HandlerT = TypeVar("HandlerT", bound=Handler)


class Receiver:
    """The handlers of a service. Serve them with `asgi` or `wsgi`, or pass them to `Hub.consume`.

    `secret` verifies the hub's calls; give several during a rotation. `inbox` drops repeats.
    `database` answers check-backs about an outbox, and records the compensations of steps that wait.
    `participant` answers the calls of transactions.
    After `handler_timeout` seconds, a handler has failed, and its message is retried.
    With `hub` and the database of an ORM, it prunes old records and recovers branches by itself.
    `reject_unreadable` rejects a message without a handler or with an invalid content, even in a saga.
    """

    def __init__(
        self,
        *,
        secret: str | Sequence[str] | None = None,
        inbox: Inbox | None = None,
        database: Database[Any] | AsyncDatabase[Any] | None = None,
        participant: Participant[Any] | None = None,
        handler_timeout: float | None = None,
        hub: "Hub | AsyncHub | None" = None,
        reject_unreadable: bool = False,
    ) -> None:
        self._secrets = [secret] if isinstance(secret, str) else secret or []
        self._database = None if database is None else blocking(database)
        self._handlers = Handlers(
            MemoryInbox() if inbox is None else inbox, handler_timeout, reject_unreadable, self._database
        )
        self._participant = participant
        self._hub = hub
        self._push_maintenance: Maintenance | None = None
        self._lock = PerProcess(threading.Lock)

        self._maintained: set[Database[Any]] = set()
        self._add_maintained(self._database)
        self._add_maintained(participant and participant._database)

    def on(self, message_type: str) -> Callable[[HandlerT], HandlerT]:
        """Registers the handler of a type, in which `*` stands for any characters."""
        if not isinstance(message_type, str):
            raise TypeError('name the type of the messages: @receiver.on("order.placed")')

        def register(handler: HandlerT) -> HandlerT:
            self._handlers.add(message_type, handler)
            self._add_maintained(getattr(handler, DATABASE_ATTRIBUTE, None))
            return handler

        return register

    def asgi(self) -> AsgiApp:
        """An ASGI application that answers at any path."""
        return asgi_app(partial(self._handle_async, Verifier(self._secrets)))

    def wsgi(self) -> WsgiApp:
        """A WSGI application that answers at any path."""
        return wsgi_app(partial(self._handle, Verifier(self._secrets)))

    def _require_hub(self) -> "Hub | AsyncHub":
        if self._hub is None:
            raise ValueError("name the service that consumes: Receiver(hub=Hub(service=...))")
        return self._hub

    def _add_maintained(self, database: object) -> None:
        if isinstance(database, DatabaseAdapter):
            self._maintained.add(database)

    def _maintain(self, config: Config, service: str, loop: asyncio.AbstractEventLoop | None) -> Maintenance:
        return Maintenance(config, service, self._maintained, self._participant, loop)

    def _maintain_for_push(self, loop: asyncio.AbstractEventLoop | None) -> Maintenance | None:
        """Not at import, because a server may fork its workers after that."""
        if not self._maintained:
            return None
        if self._hub is None:
            warn_once("without Receiver(hub=...), no record is pruned and no branch is recovered")
            return None

        with self._lock.get():
            if not (self._push_maintenance and self._push_maintenance.is_running):
                self._push_maintenance = self._maintain(self._hub._config, self._hub.service, loop)
            return self._push_maintenance

    def _handle(self, verifier: Verifier, headers: dict[str, str], body: bytes) -> Response:
        try:
            call = verifier.read(headers, body)
            self._maintain_for_push(None)
            if isinstance(call, Message):
                return _respond(call.id, self._handlers.run(call))

            database, answer = self._route(call)
            return database._submit(answer, None).result() if database._is_async else answer()
        except Exception as error:
            return _failed(error, headers)

    async def _handle_async(self, verifier: Verifier, headers: dict[str, str], body: bytes) -> Response:
        try:
            call = verifier.read(headers, body)
            loop = asyncio.get_running_loop()
            self._maintain_for_push(loop)
            if isinstance(call, Message):
                return _respond(call.id, await self._handlers.prepare(call).result())

            database, answer = self._route(call)
            return await asyncio.wrap_future(database._submit(answer, loop))
        except Exception as error:
            return _failed(error, headers)

    def _route(self, call: BranchCall | CheckBack) -> tuple[Database[Any], Callable[[], Response]]:
        """The function that answers a call, and the database that it uses."""
        if isinstance(call, CheckBack):
            if (database := self._database) is None:
                raise RuntimeError("a check-back needs Receiver(database=...)")
            return database, lambda: Response.state(database._outbox_state(call.message_id))
        if self._participant is None:
            raise RuntimeError("a transaction needs Receiver(participant=...)")
        return self._participant._database, partial(self._participant._answer, call)


def _respond(call_id: str, result: Result) -> Response:
    if result == NO_REPLY:
        return Response(204)
    if result == DROPPED_REPLY:
        # For a body that is not UTF-8, the hub tells a waiting caller that the reply is missing.
        return Response(200, b"\xff")
    if isinstance(result, str):
        return Response(200, result.encode())
    if isinstance(result, KeyboardInterrupt):
        raise result

    failure = classify(call_id, result)
    if failure.snooze:
        return Response.error(423, failure.reason, {"hub-snooze": str(failure.delay)})
    if failure.delay:
        status = 423 if failure.only_this else 429
        return Response.error(status, failure.reason, {"retry-after": str(failure.delay)})
    # Unlike a 5xx, none of 409, 423 and 429 counts against the circuit breaker.
    status = {"rejected": 422, "retry": 409, "error": 500}[failure.kind]
    return Response.error(status, failure.reason, failure.headers())


def _failed(error: Exception, headers: dict[str, str]) -> Response:
    if isinstance(error, WebhookVerificationError):
        logger.warning("refused a call (%s): is `secret` the service's signing secret?", error)
        return Response.error(401, str(error))
    return _respond(headers.get("webhook-id", ""), error)
