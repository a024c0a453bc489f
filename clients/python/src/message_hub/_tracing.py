"""Passes the trace, correlation id and tenant on, and makes spans if the application uses OpenTelemetry."""

import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote

from ._message import Message

T = TypeVar("T")

CORRELATION_HEADER = "Hub-Correlation-Id"

# No real tenant has a control character.
NO_TENANT = "\0no tenant"
"""As the `tenant` of a handler's send: it has none, instead of that of the handled message."""


class Inherited(NamedTuple):
    """It travels beside the body, so that a repeat in another trace is still a repeat."""

    traceparent: str | None = None
    tracestate: str | None = None
    correlation_id: str | None = None

    def headers(self) -> dict[str, str]:
        if not any(self):
            return {}
        headers = {
            "traceparent": self.traceparent,
            "tracestate": self.tracestate,
            CORRELATION_HEADER: quote(self.correlation_id or "", safe="", errors="replace"),
        }
        return {name: value for name, value in headers.items() if value and value.isascii()}


class _Recorder:
    """Notes a result in a span, and returns it."""

    def __init__(self, span: Any = None) -> None:
        self._span = span

    def __call__(self, result: T) -> T:
        if self._span is None:
            return result

        if isinstance(result, BaseException):
            self._span.set_attribute("error.type", type(result).__name__)
            self._span.set_status(_trace_api().StatusCode.ERROR)
            self._span.record_exception(result)
        elif isinstance(result, dict) and "id" in result:
            self._span.set_attribute("messaging.message.id", result["id"])
        elif isinstance(result, dict) and "results" in result:
            self._span.set_attribute("messaging.batch.message_count", len(result["results"]))
        return result


# From the message whose handler runs this code.
_received: ContextVar[Inherited | None] = ContextVar("message_hub_received", default=None)
_received_tenant: ContextVar[str | None] = ContextVar("message_hub_received_tenant", default=None)


def inherited() -> Inherited:
    """What a message gets that is sent now."""
    received = _received.get() or Inherited()
    carrier: dict[str, str] = {}
    if _trace_api():
        _propagator().inject(carrier)
    return Inherited(**carrier, correlation_id=received.correlation_id) if carrier else received


def with_tenant(body: Mapping[str, Any]) -> dict[str, Any]:
    """The body of a message or saga, with its own tenant or else that of the handled message."""
    fields = dict(body)
    tenant = fields.pop("tenant", None)
    if tenant is None:
        tenant = _received_tenant.get()
    return fields if tenant in (None, NO_TENANT) else fields | {"tenant": tenant}


def producer_span(destination: str | None, message_type: str | None) -> AbstractContextManager[_Recorder]:
    if destination is None or not _trace_api():
        return nullcontext(_Recorder())
    return _span("send", destination, {"hub.message_type": message_type}, kind=_trace_api().SpanKind.PRODUCER)


@contextmanager
def consumer_span(message: Message) -> Iterator[_Recorder]:
    """Messages that the block sends inherit from `message`."""
    correlation_id = message.metadata.get("correlation_id")
    # PostgreSQL cannot store NUL in the outbox.
    if not isinstance(correlation_id, str) or "\0" in correlation_id:
        correlation_id = None
    received = Inherited(message.traceparent, message.tracestate, correlation_id)

    token = _received.set(received)
    tenant_token = _received_tenant.set(message.tenant)
    try:
        with _process_span(message, received) if _trace_api() else nullcontext(_Recorder()) as record:
            yield record
    finally:
        _received_tenant.reset(tenant_token)
        _received.reset(token)


def untraced() -> AbstractContextManager[object]:
    """Keeps an instrumented HTTP library from making a span, as for each poll."""
    utils = sys.modules.get("opentelemetry.instrumentation.utils")
    return getattr(utils, "suppress_instrumentation", nullcontext)()


def _process_span(message: Message, received: Inherited) -> AbstractContextManager[_Recorder]:
    attributes = {
        "hub.message_type": message.type,
        "messaging.message.id": message.id,
        "messaging.message.conversation_id": received.correlation_id,
        "messaging.destination.subscription.name": message.topic and message.target,
    }
    parent = _propagator().extract(received.headers())
    destination = message.topic or message.target or ""
    return _span("process", destination, attributes, kind=_trace_api().SpanKind.CONSUMER, context=parent)


@contextmanager
def _span(
    operation: str, destination: str, attributes: dict[str, str | None], **options: object
) -> Iterator[_Recorder]:
    attributes = attributes | {
        "messaging.system": "message_hub",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": destination,
    }
    known = {name: value for name, value in attributes.items() if value}

    tracer = _trace_api().get_tracer("message_hub")
    with tracer.start_as_current_span(
        f"{operation} {destination}".strip(), attributes=known, **options
    ) as span:
        try:
            yield _Recorder(span)
        except Exception as error:
            span.set_attribute("error.type", type(error).__name__)
            raise


def _trace_api() -> Any:
    """An application that has not imported OpenTelemetry has no tracer."""
    if "opentelemetry.trace" not in sys.modules:
        return None
    from opentelemetry import trace

    return trace


def _propagator() -> Any:
    """The hub speaks W3C Trace Context, whatever the application's propagator is."""
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    return TraceContextTextMapPropagator()
