"""The calls of the REST API as values, and what their responses mean. No I/O."""

import math
import os
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, TypedDict
from urllib.parse import quote, urlencode, urlsplit
from uuid import UUID

from ._direct_writes import warn_in_transaction
from ._errors import ReplyError, ReplyTimeoutError
from ._tracing import with_tenant
from ._validation import InvalidError, validator
from .types import (
    BreakerInput,
    DeliveryInput,
    HealthCheckInput,
    InstanceInput,
    MessageInput,
    RegisteredView,
    RetryInput,
    SagaEndInput,
    SagaStepInput,
    ScheduleInput,
    ServiceSettingsInput,
    TransactionsInput,
)

# Proxies cut a silent connection, often after 30 or 60 seconds.
_MAX_WAIT = 25
# Time for the hub to store a request, before it begins to wait for the reply.
_ACCEPT_TIME = 3

# The statuses in which a saga moves by itself.
SAGA_ACTIVE = ("running", "compensating")


class MessageOptions(TypedDict, total=False):
    """The optional fields of a message, as the REST API names them."""

    idempotency_key: str
    ordering_key: str
    tenant: str | None
    metadata: Mapping[str, Any]
    priority: int
    delay_seconds: int
    deliver_at: datetime | str
    ttl_seconds: int
    expires_at: datetime | str
    max_retries: int
    keep_reply: bool


# Not derived from `ServiceSettingsInput`, whose lists and dicts would refuse a tuple or a `Mapping`.
class ServiceSettings(TypedDict, total=False):
    """The optional fields of a registration, as the REST API names them."""

    signing_secret: str
    delivery: DeliveryInput
    retry: RetryInput
    health_check: HealthCheckInput
    breaker: BreakerInput
    transactions: TransactionsInput
    instances: Sequence[InstanceInput]
    message_types: Sequence[str]
    metadata: Mapping[str, Any]
    tags: Sequence[str]
    version: str


def header_key(key: object) -> str:
    """An idempotency key as its header carries it, which allows only ASCII."""
    return quote(str(key), safe=";/?:@&=+$,!*'()#")


def new_key() -> str:
    """An idempotency key. It begins with the time, which keeps the hub's index of keys compact."""
    return f"{time.time_ns() // 1_000_000:012x}-{os.urandom(10).hex()}"


@dataclass(frozen=True)
class Call:
    method: str
    # Below /api/v1, with the query.
    path: str
    body: Any = None
    key: str = field(default_factory=new_key)
    # Seconds for which a node may wait before it responds.
    wait: float = 0
    # Seconds for all attempts; by default, the client's timeout and `wait`.
    timeout: float | None = None
    # The service or topic in the name of the producer span. A call without one has no span.
    destination: str | None = None
    headers: dict[str, str] = field(default_factory=dict)
    # False if the caller has passed the key.
    is_key_random: bool = True

    @property
    def message_type(self) -> str | None:
        """For the producer span: the type of all messages of the call, unless they have several."""
        if self.destination is None:
            return None
        types = [one.get("message_type") for one in self.body.get("messages", [self.body])]
        return types[0] if isinstance(types[0], str) and types.count(types[0]) == len(types) else None

    @property
    def is_idempotent(self) -> bool:
        """The hub remembers no key for a test message, or for a transfer to whichever node."""
        route = self.path.partition("?")[0]
        if route == "/cluster/transfer-leader":
            return isinstance(self.body, Mapping) and self.body.get("to") is not None
        return not re.fullmatch("/services/[^/]+/test", route)


def path(*segments: str) -> str:
    """A path in which no segment can act as two, or as `..`."""
    if any(segment in ("", ".", "..") for segment in segments):
        raise ValueError("a name must not be empty, '.' or '..'")
    return "".join(f"/{quote(segment, safe='')}" for segment in segments)


def message(
    sender: str, recipient: Mapping[str, str], message_type: str, content: object, options: MessageOptions
) -> dict[str, Any]:
    # Sorted, because a repeat must have the same bytes.
    body = {
        "sender_service": sender,
        **recipient,
        "message_type": message_type,
        "content": content,
        **dict(sorted(options.items())),
    }
    return with_tenant(body)


def send(
    sender: str, recipient: Mapping[str, str], message_type: str, content: object, options: MessageOptions
) -> Call:
    body = message(sender, recipient, message_type, content, options)
    key = body.pop("idempotency_key", None)
    return _write("/messages", body, key, destination=destination([body]))


def send_batch(sender: str, messages: Sequence[MessageInput], key: str | None) -> Call:
    items = [with_tenant({"sender_service": sender, **dict(sorted(one.items()))}) for one in messages]
    return _write("/messages/batch?atomic=true", {"messages": items}, key, destination=destination(messages))


def destination(messages: Sequence[Mapping[str, Any]]) -> str:
    """The service or topic of all messages. It is empty if they have several."""
    names = {one.get("target_service") or one.get("topic") for one in messages}
    return str(names.pop()) if len(names) == 1 else ""


def commit(body: Mapping[str, object], key: str | None) -> Call:
    # The hub collects votes for up to ten seconds.
    return _write("/transactions?mode=one_shot", body, key, wait=10)


def custom(method: str, target: str, body: object, key: str | None) -> Call:
    if method == "POST":
        return _write(target, body, key)
    return Call(method, target, body, key or new_key())


def _write(
    target: str, body: object, key: object, *, wait: float = 0, destination: str | None = None
) -> Call:
    if key is None:
        warn_in_transaction(target, body)
        return Call("POST", target, body, wait=wait, destination=destination)
    return Call("POST", target, body, str(key), wait=wait, destination=destination, is_key_random=False)


def subscribe(
    service: str,
    topic: str,
    message_types: Sequence[str],
    metadata: Mapping[str, Sequence[str]] | None,
    since: datetime | str | None,
) -> Call:
    body = {"message_types": message_types, "metadata": metadata, "since": since}
    return Call("PUT", path("topics", topic, "subscriptions", service), body)


def saga(
    steps: Sequence[SagaStepInput],
    timeout_seconds: int | None,
    on_end: SagaEndInput | None,
    tenant: str | None,
) -> dict[str, object]:
    body: dict[str, object] = {"timeout_seconds": timeout_seconds, "steps": steps, "tenant": tenant}
    # A null would change the hash by which the hub recognises the repeat of a stored start.
    if on_end is not None:
        body["on_end"] = on_end
    return with_tenant(body)


def start_saga(
    sender: str,
    steps: Sequence[SagaStepInput],
    timeout_seconds: int | None,
    on_end: SagaEndInput | None,
    tenant: str | None,
    saga_key: str | None,
    key: str | None,
) -> Call:
    body = {"sender_service": sender, **saga(steps, timeout_seconds, on_end, tenant)}
    # Never null, like `on_end`.
    if saga_key is not None:
        body["key"] = saga_key
    return _write("/sagas", body, key)


def signal(step: str, value: object, reject: str | None) -> dict[str, object]:
    if reject is None:
        return {"step": step, "value": value}
    if value is not None:
        raise ValueError("value cannot be combined with reject")
    return {"step": step, "reject": reject}


def require_saga(saga_key: str | None, saga_id: str | UUID | None) -> None:
    if saga_key is None and saga_id is None:
        raise TypeError("name the saga: pass `key` or `id`")


def signal_saga(
    sender: str, saga_key: str | None, saga_id: str | UUID | None, body: Mapping[str, object], key: str | None
) -> Call:
    require_saga(saga_key, saga_id)
    if saga_id is not None:
        return _write(path("sagas", str(saga_id), "signal"), body, key)
    return _write("/sagas/signal", {"sender_service": sender, "key": saga_key, **body}, key)


def abort_saga(sender: str, saga_key: str | None, saga_id: str | UUID | None, key: str | None) -> Call:
    require_saga(saga_key, saga_id)
    if saga_id is not None:
        return _write(path("sagas", str(saga_id), "abort"), None, key)
    return _write("/sagas/abort", {"sender_service": sender, "key": saga_key}, key)


def saga_page(filters: Mapping[str, str | None], cursor: str | None) -> Call:
    query = {name: value for name, value in {**filters, "cursor": cursor}.items() if value is not None}
    return Call("GET", f"/sagas?{urlencode(query)}")


def saga_polls(saga_id: str, timeout: float) -> Iterator[Call]:
    """At least one long poll, and more until the timeout. Short ones leave time to fail over."""
    if timeout <= 0:
        raise ValueError("timeout must be more than 0 seconds")
    deadline = time.monotonic() + timeout
    left = timeout
    while left > 0:
        wait = math.ceil(min(left, timeout / 3, _MAX_WAIT))
        yield Call("GET", f"{path('sagas', saga_id)}?wait={wait}", wait=wait)
        left = deadline - time.monotonic()


def set_schedule(sender: str, name: str, schedule: ScheduleInput) -> Call:
    body = {**schedule, "message": {"sender_service": sender, **schedule.get("message", {})}}
    return Call("PUT", path("schedules", name), body)


def register(service: str, url: str | None, settings: ServiceSettings) -> Call:
    if url is None and not settings:
        raise ValueError('register needs a URL, or delivery={"mode": "pull"}')
    return Call("POST", "/services/register", {"name": service, "url": url, **settings})


def update_service(name: str, settings: ServiceSettingsInput) -> Call:
    return Call("PATCH", path("services", name), settings)


def heartbeat(registered: RegisteredView, url: str | None) -> tuple[Call, float] | None:
    """The heartbeat of the instance at `url` and its interval, if the hub expects one."""
    service = registered["service"]
    check = service["health_check"]
    if url is None or check["kind"] != "ttl":
        return None
    for instance in service["instances"]:
        if _address(instance["url"]) == _address(url):
            target = path("services", service["name"], "instances", instance["id"], "heartbeat")
            return Call("PUT", target, timeout=check["interval_s"]), check["interval_s"] / 2
    raise ValueError(f"cannot send heartbeats: write {url} as `message-hub services get` shows it")


def _address(url: str) -> tuple[object, ...]:
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return parts.scheme, parts.hostname, port, parts.path.rstrip("/")


class ReplyWait:
    """Repeats a send until its message has ended. Short waits leave time to fail over if a node hangs."""

    def __init__(self, call: Call, timeout: float, reply_type: Any = None) -> None:
        if timeout <= 0:
            raise ValueError("timeout must be more than 0 seconds")
        self._call = call
        self._validate = None if reply_type is None else validator(reply_type)
        self._max_wait = min(timeout / 3, _MAX_WAIT)
        self._deadline = time.monotonic() + timeout
        # The last response; empty until the hub has accepted the message.
        self.outcome: dict[str, Any] = {}

    def next_call(self) -> Call | None:
        left = self._deadline - time.monotonic()
        if self.outcome and (left <= 0 or not self._is_open()):
            return None
        wait = math.ceil(min(left, self._max_wait))
        call = replace(self._call, destination=None) if self.outcome else self._call
        return replace(call, path=f"/messages?wait={wait}", wait=wait, timeout=left + _ACCEPT_TIME)

    def timeout_error(self) -> ReplyTimeoutError:
        cause = f" ({cause})" if (cause := self._cause()) else ""
        hint = f"To see why: message-hub messages get {self.outcome['id']}"
        return ReplyTimeoutError(f"no reply in time; the hub keeps trying{cause}. {hint}", self.outcome)

    def _cause(self) -> str:
        """Why the last attempt failed, or else what the message waits for."""
        error = ": ".join(filter(None, map(self.outcome.get, ("error_message", "target_reason"))))
        return error or str(self.outcome.get("waiting_for", {}).get("explanation", ""))

    def reply(self) -> Any:
        if self._is_open():
            raise self.timeout_error()
        status, reply = self.outcome["status"], self.outcome.get("reply", {})
        if status != "delivered":
            cause = reply.get("body") or self._cause() or "no attempt succeeded"
            raise ReplyError(f"the request ended as {status}: {cause}", self.outcome)
        if "body" not in reply:
            raise ReplyError(
                "the request was delivered, but its reply was cut off, not JSON, or over 64 KiB", self.outcome
            )

        body = None if reply["body"] == "" else reply["body"]
        try:
            return self._validate(body) if self._validate else body
        except InvalidError as error:
            raise ReplyError(
                f"the request was delivered, but its reply is invalid: {error}", self.outcome
            ) from None

    def _is_open(self) -> bool:
        return self.outcome["status"] in ("pending", "delivering", "retrying")
