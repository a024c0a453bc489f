"""A consumer with OpenTelemetry, between the shop and the mail service of traced.mjs."""

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

from message_hub import Hub, Receiver

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter()))
trace.set_tracer_provider(provider)

hub = Hub("billing")
receiver = Receiver()


@receiver.on("order")
def bill(message):
    hub.send("mail", "invoice", None)


hub.consume(receiver)
