"""Messages that a block collects, to send them with a local or a distributed transaction."""

import asyncio
import copy
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from typing_extensions import Self, Unpack

from . import _calls
from ._calls import Call, MessageOptions
from ._commits import may_confirm
from ._errors import NO_SERVICE, HubError, NotAcceptedError
from ._runtime import in_thread
from ._scope import open_scopes
from ._transport import AsyncTransport
from ._warnings import warn_once
from .types import DecidedView, ServiceView

logger = logging.getLogger("message_hub")

CHECK_PATH = "/outbox/check"
# Only the local commit lies between the hold and the confirmation, so the hub can ask soon.
CHECK_AFTER_SECONDS = 10
_CHECK_BACK = {"check": {"path": CHECK_PATH}, "check_after_seconds": CHECK_AFTER_SECONDS}
_UNCONFIRMED = "committed messages stay held until the hub's check-back: %s"


class _Batch:
    def __init__(self, sender: str) -> None:
        self._sender = sender
        self._messages: list[dict[str, Any]] = []
        self._is_closed = False

    def send(
        self, target: str, message_type: str, content: object, **options: Unpack[MessageOptions]
    ) -> None:
        """Adds a message to a service."""
        self._add(
            self._messages,
            _calls.message(self._sender, {"target_service": target}, message_type, content, options),
        )

    def publish(
        self, topic: str, message_type: str, content: object, **options: Unpack[MessageOptions]
    ) -> None:
        """Adds a message to a topic."""
        self._add(
            self._messages, _calls.message(self._sender, {"topic": topic}, message_type, content, options)
        )

    def _add(self, items: list[dict[str, Any]], item: dict[str, Any]) -> None:
        self._require_open()
        items.append(copy.deepcopy(item))

    def _require_open(self) -> None:
        if self._is_closed:
            raise RuntimeError("too late: this batch has gone to the hub")


class Transaction(_Batch):
    """The participants and messages of a distributed transaction."""

    def __init__(self, sender: str) -> None:
        super().__init__(sender)
        self._participants: list[dict[str, Any]] = []
        self.result: DecidedView | None = None
        """The hub's response, once the block has committed."""

    def enlist(
        self, service: str, metadata: Mapping[str, Any] | None = None, *, branch: str | None = None
    ) -> None:
        """Adds a participant, which gets `metadata` as `own_metadata`. `branch` names its part."""
        self._add(self._participants, {"service": service, "id": branch, "metadata": metadata})

    def _commit_call(self, metadata: Mapping[str, Any] | None, key: str | None) -> Call:
        self._is_closed = True
        body = {"participants": self._participants, "messages": self._messages, "metadata": metadata}
        return _calls.commit(body, key or None)


class _HeldBatch(_Batch):
    _ids: Sequence[str] = ()

    def _sender_call(self) -> Call:
        return Call("GET", _calls.path("services", self._sender), timeout=3)

    def _on_sender(self, result: ServiceView | HubError) -> None:
        """Warns if no check-back can arrive. A token that may not read the registration leaves that open."""
        has_no_url = result.code == NO_SERVICE if isinstance(result, HubError) else not result["instances"]
        if has_no_url:
            logger.warning(
                "%s has no registered URL: after a crash, its messages stay held"
                " unless it consumes with Receiver(database=...)",
                self._sender,
            )

    def _hold_call(self) -> Call | None:
        self._require_open()
        self._is_closed = True
        if not self._messages:
            return None

        if any(message.get("ordering_key") is not None for message in self._messages):
            warn_once(
                f"held messages of {self._sender} do not keep the order of their key across a crash:"
                " use `outgoing`"
            )
        body = {"messages": [message | _CHECK_BACK for message in self._messages]}
        return Call(
            "POST",
            "/messages/batch?hold=true&atomic=true",
            body,
            destination=_calls.destination(self._messages),
        )

    def _on_held(self, call: Call, response: Mapping[str, Any]) -> Call | None:
        """Returns the call to repeat, if a check-back has cancelled a message of an earlier attempt."""
        must_repeat = False
        for message, result in zip(call.body["messages"], response["results"], strict=True):
            if result["status"] == "cancelled" and message.get("idempotency_key") is not None:
                # Every attempt derives the same key, so only one of them can send the message.
                message["idempotency_key"] = f"after-{result['id']}"
                must_repeat = True
        if must_repeat:
            return call

        for result in response["results"]:
            if result["status"] != "held":
                raise NotAcceptedError(
                    f"an earlier message with this idempotency key is {result['status']}:"
                    " use a new key, or none"
                )
        self._ids = [result["id"] for result in response["results"]]
        return None

    def _close(self, error: object) -> bool:
        """Returns whether there may be messages to confirm."""
        self._is_closed = True
        # After an error, the commit may still have happened. Only the check-back can tell.
        if error is not None or not self._messages:
            return False
        if not self._ids:
            raise RuntimeError("nothing was sent, even if you have committed: call `hold` before the commit")
        return True

    def _confirm_calls(self) -> list[Call]:
        return [Call("POST", _calls.path("messages", message_id, "confirm")) for message_id in self._ids]


class Outbox(_HeldBatch):
    """Messages that are delivered if, and only if, a local transaction commits."""

    def __init__(self, sender: str, run: Callable[[Call], Any], check_sender: bool) -> None:
        super().__init__(sender)
        self._run = run
        self._check_sender = check_sender

    def hold(self) -> list[str]:
        """Has the hub hold the messages. Insert their ids into `hub_outbox`, and then commit."""
        call = self._hold_call()
        while call:
            call = self._on_held(call, self._run(call))
        return list(self._ids)

    def __enter__(self) -> Self:
        self._warn_without_check_backs()
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if not self._close(error_type):
            return
        if scopes := open_scopes():
            scopes[0].after_end.append(self._confirm_if_committed)
        else:
            self._confirm_if_committed()

    def _warn_without_check_backs(self) -> None:
        if self._check_sender:
            try:
                self._on_sender(self._run(self._sender_call()))
            except HubError as error:
                self._on_sender(error)

    def _confirm_if_committed(self) -> None:
        if may_confirm(self._ids[0]):
            self._confirm()

    def _confirm(self) -> None:
        try:
            for call in self._confirm_calls():
                self._run(call)
        except Exception as error:
            logger.warning(_UNCONFIRMED, error)


class AsyncOutbox(_HeldBatch):
    """`Outbox` for `AsyncHub`."""

    def __init__(self, sender: str, transport: AsyncTransport, check_sender: bool) -> None:
        super().__init__(sender)
        self._transport = transport
        self._check_sender = check_sender

    async def hold(self) -> list[str]:
        """Has the hub hold the messages. Insert their ids into `hub_outbox`, and then commit."""
        call = self._hold_call()
        while call:
            call = self._on_held(call, await self._transport.run(call))
        return list(self._ids)

    async def __aenter__(self) -> Self:
        if self._check_sender:
            try:
                self._on_sender(await self._transport.run(self._sender_call()))
            except HubError as error:
                self._on_sender(error)
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        loop = asyncio.get_running_loop()
        if not self._close(error_type) or not await in_thread(lambda: may_confirm(self._ids[0], loop)):
            return
        try:
            for call in self._confirm_calls():
                await self._transport.run(call)
        except Exception as error:
            logger.warning(_UNCONFIRMED, error)
