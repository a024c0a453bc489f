"""Answers the calls that the hub makes to a service."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar

from standardwebhooks import WebhookVerificationError

from ._database import Database
from ._handlers import Handler, Handlers, Result
from ._http import AsgiApp, Response, WsgiApp, asgi_app, wsgi_app
from ._inbox import Inbox, MemoryInbox
from ._message import Message
from ._outcome import DROPPED_REPLY, NO_REPLY, classify
from ._participant import BranchCall, Participant
from ._webhooks import CheckBack, Verifier

logger = logging.getLogger("message_hub")

HandlerT = TypeVar("HandlerT", bound=Handler)


class Receiver:
    """The handlers of a service. Serve them with `asgi` or `wsgi`, or pass them to `Hub.consume`.

    `secret` verifies the hub's calls; give several during a rotation. `inbox` drops repeats.
    `database` answers check-backs about an outbox, and `participant` the calls of transactions.
    After `handler_timeout` seconds, a handler has failed, and its message is retried.
    """

    def __init__(
        self,
        *,
        secret: str | Sequence[str] | None = None,
        inbox: Inbox | None = None,
        database: Database[Any] | None = None,
        participant: Participant[Any] | None = None,
        handler_timeout: float | None = None,
    ) -> None:
        self._secrets = [secret] if isinstance(secret, str) else secret or []
        self._handlers = Handlers(MemoryInbox() if inbox is None else inbox, handler_timeout)
        self._database = database
        self._participant = participant

    def on(self, message_type: str) -> Callable[[HandlerT], HandlerT]:
        """Registers the handler of a type, in which `*` stands for any characters."""
        if not isinstance(message_type, str):
            raise TypeError('name the type of the messages: @receiver.on("order.placed")')

        def register(handler: HandlerT) -> HandlerT:
            self._handlers.add(message_type, handler)
            return handler

        return register

    def asgi(self) -> AsgiApp:
        """An ASGI application that answers at any path."""
        return asgi_app(partial(self._handle_async, Verifier(self._secrets)))

    def wsgi(self) -> WsgiApp:
        """A WSGI application that answers at any path."""
        return wsgi_app(partial(self._handle, Verifier(self._secrets)))

    def _handle(self, verifier: Verifier, headers: dict[str, str], body: bytes) -> Response:
        try:
            call = verifier.read(headers, body)
            if isinstance(call, Message):
                return _respond(call.id, self._handlers.run(call))
            return self._answer(call)
        except Exception as error:
            return _failed(error, headers)

    async def _handle_async(self, verifier: Verifier, headers: dict[str, str], body: bytes) -> Response:
        try:
            call = verifier.read(headers, body)
            if isinstance(call, Message):
                attempt, ended = self._handlers.start(call, asyncio.get_running_loop())
                return _respond(call.id, await attempt.wait_for(asyncio.wrap_future(ended)))
            return await asyncio.to_thread(self._answer, call)
        except Exception as error:
            return _failed(error, headers)

    def _answer(self, call: BranchCall | CheckBack) -> Response:
        if isinstance(call, CheckBack):
            if self._database is None:
                raise RuntimeError("a check-back needs Receiver(database=...)")
            return Response.state(self._database._outbox_state(call.message_id))
        if self._participant is None:
            raise RuntimeError("a transaction needs Receiver(participant=...)")
        return self._participant._answer(call)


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
    if failure.delay:
        return Response.error(429, failure.reason, failure.delay)
    # Unlike a 5xx, neither 409 nor 429 counts against the circuit breaker.
    return Response.error({"rejected": 422, "retry": 409, "error": 500}[failure.kind], failure.reason)


def _failed(error: Exception, headers: dict[str, str]) -> Response:
    if isinstance(error, WebhookVerificationError):
        logger.warning("refused a call (%s): is `secret` the service's signing secret?", error)
        return Response.error(401, str(error))
    return _respond(headers.get("webhook-id", ""), error)
