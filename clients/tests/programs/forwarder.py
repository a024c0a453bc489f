"""Passes a message on in every way: `forwarder.py plain|traced`. Prints what has arrived, and the spans."""

import json
import sys

from message_hub import Receiver, SQLiteDatabase, outgoing
from message_hub.testing import HubServer, deliver

spans = None
if sys.argv[1] == "traced":
    from opentelemetry import trace
    from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
    from opentelemetry.instrumentation.urllib3 import URLLib3Instrumentor
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    spans, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    trace.set_tracer_provider(provider)
    AioHttpClientInstrumentor().instrument()
    URLLib3Instrumentor().instrument()

database = SQLiteDatabase("service.db")
receiver = Receiver(database=database)
arrived = {}


@receiver.on("*")
async def note(message):
    arrived[message.type] = [message.traceparent, message.tracestate, message.metadata.get("correlation_id")]


@receiver.on("forward")
def forward(message):
    hub.send("shop", "send", None, idempotency_key="same")
    hub.send("shop", "own", None, metadata={"correlation_id": "own"})
    hub.request("shop", "request", None)
    hub.send_batch([{"target_service": "shop", "message_type": "batch", "content": None}])
    hub.start_saga(
        [{"name": "a", "target_service": "shop", "action": {"message_type": "saga", "content": 0}}]
    )
    with hub.transaction() as transaction:
        transaction.send("shop", "transaction", None)
    with database.outbox(hub) as (db, outbox):
        outbox.send("shop", "held", None)
        outgoing(db).send("shop", "outgoing", None)


with HubServer() as server:
    hub = server.client("shop")
    hub.register(delivery={"mode": "pull"})
    server.consume("shop", receiver, raise_errors=True)
    server.relay("service.db")

    deliver(receiver, "forward", None, **json.loads(sys.argv[2]))
    # The hub would refuse this repeat if the body had what is inherited.
    hub.send("shop", "send", None, idempotency_key="same")
    hub.send("shop", "unrelated", None)
    server.wait_until_idle(120)

finished = [json.loads(span.to_json()) for span in spans.get_finished_spans()] if spans else []
print(json.dumps({"arrived": arrived, "spans": finished, "modules": list(sys.modules)}))
