"""The asyncio client."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from datetime import datetime
from typing import Any, TypeVar, overload
from uuid import UUID

from typing_extensions import Self, Unpack

from . import _calls
from ._batches import AsyncOutbox, Transaction
from ._calls import Call, MessageOptions, ReplyWait, ServiceSettings
from ._config import Config, Token
from ._consumer import Consumer
from ._errors import HubError
from ._heartbeats import Heartbeats
from ._receiver import Receiver
from ._transport import AsyncTransport
from ._warnings import log_warnings, warn_about_settings
from .types import (
    MessageInput,
    RegisteredView,
    SagaEndInput,
    SagaItem,
    SagaStepInput,
    SagaView,
    ScheduleInput,
    ScheduleView,
    ServiceSettingsInput,
)

ReplyT = TypeVar("ReplyT")


class AsyncHub:
    """`Hub` for asyncio, with the same arguments and methods."""

    def __init__(
        self,
        service: str,
        *,
        url: str | Sequence[str] | None = None,
        token: Token | None = None,
        timeout: float = 30,
        ca_file: str | None = None,
    ) -> None:
        self.service = service
        self._config = Config.load(url, token, timeout, ca_file)
        self._transport = AsyncTransport(self._config)
        self._heartbeats = Heartbeats(self._config)
        self._is_sender_checked = False

    async def send(
        self, target: str, message_type: str, content: object, **options: Unpack[MessageOptions]
    ) -> str:
        """Sends a message to a service. Returns its id once it is durable."""
        call = _calls.send(self.service, {"target_service": target}, message_type, content, options)
        accepted = await self._transport.send(call)
        return str(accepted["id"])

    async def publish(
        self, topic: str, message_type: str, content: object, **options: Unpack[MessageOptions]
    ) -> str:
        """Sends a message to each subscriber of a topic. Returns its id once it is durable."""
        call = _calls.send(self.service, {"topic": topic}, message_type, content, options)
        accepted = await self._transport.send(call)
        return str(accepted["id"])

    async def send_batch(
        self, messages: Sequence[MessageInput], *, idempotency_key: str | None = None
    ) -> list[str]:
        """Sends up to 1,000 messages, all or none. Returns their ids once they are durable."""
        if not messages:
            return []
        batch = await self._transport.send(_calls.send_batch(self.service, messages, idempotency_key))
        return [accepted["id"] for accepted in batch["results"]]

    @overload
    async def request(
        self,
        target: str,
        message_type: str,
        content: object,
        *,
        reply_type: type[ReplyT],
        timeout: float = 30,
        **options: Unpack[MessageOptions],
    ) -> ReplyT: ...

    @overload
    async def request(
        self,
        target: str,
        message_type: str,
        content: object,
        *,
        reply_type: object = None,
        timeout: float = 30,
        **options: Unpack[MessageOptions],
    ) -> Any: ...

    async def request(
        self,
        target: str,
        message_type: str,
        content: object,
        *,
        reply_type: object = None,
        timeout: float = 30,
        **options: Unpack[MessageOptions],
    ) -> Any:
        """Sends a message, and returns what its handler returns. Raises `ReplyError` without such a reply.

        Pydantic validates the reply as `reply_type`.
        """
        send = _calls.send(self.service, {"target_service": target}, message_type, content, options)
        wait = ReplyWait(send, timeout, reply_type)
        while call := wait.next_call():
            try:
                wait.outcome = await self._transport.run(call)
            except HubError as error:
                if wait.outcome:
                    raise wait.timeout_error() from error
                raise
        return wait.reply()

    async def register(self, url: str | None = None, **settings: Unpack[ServiceSettings]) -> RegisteredView:
        """Registers this service, with an instance at `url`. `settings` are those of the REST API.

        If the service has a health check of the kind `ttl`, heartbeats run until the client is closed.
        """
        call = _calls.register(self.service, url, settings)
        registered: RegisteredView = await self._transport.run(call)
        warn_about_settings(registered)
        self._heartbeats.start(call, registered)
        return registered

    async def update_service(self, name: str, **settings: Unpack[ServiceSettingsInput]) -> RegisteredView:
        """Changes only the given settings of a service. `None` gives a setting back.

        With the scope `cluster:admin`, they override those of manifests and registrations.
        """
        updated: RegisteredView = await self._transport.run(_calls.update_service(name, settings))
        warn_about_settings(updated)
        return updated

    async def create_topic(self, topic: str) -> None:
        """Creates a topic, unless it exists."""
        await self._transport.run(Call("PUT", _calls.path("topics", topic)))

    async def subscribe(
        self,
        topic: str,
        *,
        message_types: Sequence[str] = (),
        metadata: Mapping[str, Sequence[str]] | None = None,
        since: datetime | str | None = None,
    ) -> None:
        """Subscribes this service to a topic, or replaces its own filters. Those of a manifest stand.

        With `since`, it also gets the stored publications from that time on that it has not had.
        """
        call = _calls.subscribe(self.service, topic, message_types, metadata, since)
        log_warnings(f"subscription to {topic}", await self._transport.run(call))

    async def consume(
        self,
        receiver: Receiver,
        *,
        concurrency: int = 10,
        lease_seconds: int = 30,
        shutdown_timeout: float = 20,
        stop: asyncio.Event | None = None,
    ) -> None:
        """Like `Hub.consume`. Cancelling its task shuts it down in the same way."""
        self._is_sender_checked |= receiver._database is not None
        consumer = Consumer(self._config, self.service, receiver, concurrency, lease_seconds)
        await consumer.run(stop, shutdown_timeout)

    def outbox(self) -> AsyncOutbox:
        """Like `Hub.outbox`: without a `Database`, leaving the block normally says that it has committed."""
        is_first, self._is_sender_checked = not self._is_sender_checked, True
        return AsyncOutbox(self.service, self._transport, check_sender=is_first)

    @asynccontextmanager
    async def transaction(
        self, *, metadata: Mapping[str, Any] | None = None, idempotency_key: str | None = None
    ) -> AsyncIterator[Transaction]:
        """A block that commits at all its participants when it ends, or raises `RolledBackError`."""
        transaction = Transaction(self.service)
        yield transaction
        transaction.result = await self._transport.run(transaction._commit_call(metadata, idempotency_key))

    async def start_saga(
        self,
        steps: Sequence[SagaStepInput],
        *,
        key: str | None = None,
        timeout_seconds: int | None = None,
        idempotency_key: str | None = None,
        on_end: SagaEndInput | None = None,
        tenant: str | None = None,
    ) -> str:
        """Starts a saga. Returns its id once it is durable; the hub runs it from there.

        With `on_end`, this service gets a message of that type when the saga is completed or compensated.
        `key` names the saga among those of this service, and is free again only once it is compensated.
        """
        call = _calls.start_saga(self.service, steps, timeout_seconds, on_end, tenant, key, idempotency_key)
        saga = await self._transport.send(call)
        return str(saga["id"])

    async def signal_saga(
        self,
        step: str,
        *,
        key: str | None = None,
        id: str | UUID | None = None,
        value: object = None,
        reject: str | None = None,
        sender: str | None = None,
        idempotency_key: str | None = None,
    ) -> SagaView:
        """Ends the wait of a step with `value`, or makes its saga compensate for the reason `reject`.

        Without `id`, it goes to the newest saga that `sender`, by default this service, started with `key`.
        Raises `NotAcceptedError` with the code HUB-1705 if it is late, and HUB-1706 if another came first.
        """
        signal = _calls.signal(step, value, reject)
        call = _calls.signal_saga(sender or self.service, key, id, signal, idempotency_key)
        saga: SagaView = await self._transport.run(call)
        return saga

    async def abort_saga(
        self, *, key: str | None = None, id: str | UUID | None = None, idempotency_key: str | None = None
    ) -> SagaView:
        """Makes a saga compensate. Raises `NotAcceptedError` with the code HUB-1702 if that is too late."""
        saga: SagaView = await self._transport.run(_calls.abort_saga(self.service, key, id, idempotency_key))
        return saga

    async def find_sagas(self, key: str, *, sender: str | None = None) -> list[SagaItem]:
        """The sagas that `sender`, by default this service, has started with `key`, newest first."""
        filters = {"key": key, "sender_service": sender or self.service}
        sagas: list[SagaItem] = []
        cursor = None
        while True:
            page = await self._transport.run(_calls.saga_page(filters, cursor))
            sagas += page["items"]
            if not (cursor := page.get("next_cursor")):
                return sagas

    async def wait_for_saga(self, saga_id: str, *, timeout: float = 30) -> SagaView:
        """Returns a saga once it has ended or is stuck, or else after `timeout` seconds. Check its status."""
        for call in _calls.saga_polls(saga_id, timeout):
            saga: SagaView = await self._transport.run(call)
            if saga["status"] not in _calls.SAGA_ACTIVE:
                break
        return saga

    async def set_schedule(self, name: str, **schedule: Unpack[ScheduleInput]) -> ScheduleView:
        """Creates or replaces a schedule of this service. Its fields are those of the REST API."""
        view: ScheduleView = await self._transport.run(_calls.set_schedule(self.service, name, schedule))
        log_warnings(f"schedule {name}", view)
        return view

    async def call(
        self, method: str, path: str, body: object = None, *, idempotency_key: str | None = None
    ) -> Any:
        """Makes any call below `/api/v1`. `message_hub.types` describes the bodies."""
        return await self._transport.run(_calls.custom(method.upper(), path, body, idempotency_key or None))

    async def aclose(self) -> None:
        """Stops the heartbeats, and closes the connections. Calls in progress go on until they end."""
        self._heartbeats.stop()
        await self._transport.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
