"""Answers the calls that the hub makes to a service."""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar

from standardwebhooks import WebhookVerificationError

from ._database import Database
from ._handlers import Handler, Handlers
from ._http import AsgiApp, Response, WsgiApp, asgi_app, wsgi_app
from ._inbox import Inbox, MemoryInbox
from ._message import NO_REPLY, Message, Reject, Retry
from ._participant import BranchCall, Participant
from ._webhooks import CheckBack, Verifier

logger = logging.getLogger("message_hub")

HandlerT = TypeVar("HandlerT", bound=Handler)


class Receiver:
    """The handlers of a service. Serve them with `asgi` or `wsgi`, or pass them to `Hub.consume`.

    `secret` verifies the hub's calls; give several during a rotation. `inbox` drops repeats.
    `database` answers check-backs about an outbox, and `participant` the calls of transactions.
    """

    def __init__(
        self,
        *,
        secret: str | Sequence[str] | None = None,
        inbox: Inbox | None = None,
        database: Database[Any] | None = None,
        participant: Participant[Any] | None = None,
    ) -> None:
        self._secrets = [secret] if isinstance(secret, str) else secret or []
        self._handlers = Handlers(MemoryInbox() if inbox is None else inbox)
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
                return _delivered(self._handlers.run(call))
            return self._answer(call)
        except Exception as error:
            return _failed(error, headers)

    async def _handle_async(self, verifier: Verifier, headers: dict[str, str], body: bytes) -> Response:
        try:
            call = verifier.read(headers, body)
            if isinstance(call, Message):
                return _delivered(await self._handlers.run_async(call))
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


def _delivered(reply: str) -> Response:
    return Response(204) if reply == NO_REPLY else Response(200, reply.encode())


def _failed(error: Exception, headers: dict[str, str]) -> Response:
    if isinstance(error, WebhookVerificationError):
        logger.warning("refused a call (%s): is `secret` the service's signing secret?", error)
        return Response.error(401, str(error))
    if isinstance(error, Reject):
        return Response.error(422, str(error))
    if isinstance(error, Retry):
        # Unlike a 5xx, neither status counts against the circuit breaker.
        return (
            Response.error(429, str(error), math.ceil(error.after))
            if error.after
            else Response.error(409, str(error))
        )
    logger.error("the call %s failed", headers.get("webhook-id"), exc_info=error)
    # The sender can read the response, so the details stay in the log.
    return Response.error(500, f"the handler raised {type(error).__name__}")
