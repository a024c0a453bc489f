"""What an OTLP receiver sees of one request that passes through both SDKs, the relay and the hub."""

import os
import threading
from contextlib import ExitStack

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status
from werkzeug import Request, Response
from werkzeug.serving import make_server

from message_hub import Hub
from support import SECRET, Process, http, program, until


@pytest.fixture
def collector():
    """Its URL, and the spans of each service."""
    spans = []

    @Request.application
    def export(request):
        for group in ExportTraceServiceRequest.FromString(request.get_data()).resource_spans:
            service = attributes(group.resource)["service.name"]
            spans.extend((service, span) for scope in group.scope_spans for span in scope.spans)
        return Response(content_type="application/x-protobuf")

    with make_server("127.0.0.1", 0, export, threaded=True) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.port}", spans
        server.shutdown()


def attributes(item):
    return {attribute.key: attribute.value.string_value for attribute in item.attributes}


def path_to(name, spans):
    """The spans from the root of a trace to the one with this name, once all have arrived."""
    by_id = {span.span_id: span for _, span in spans}
    path = [next((span for span in by_id.values() if span.name == name), None)]
    while path[0] and path[0].parent_span_id:
        path.insert(0, by_id.get(path[0].parent_span_id))
    return path[0] and path


def test_a_request_makes_one_trace_through_outbox_topic_pull_and_push(collector, tmp_path):
    url, spans = collector
    env = {
        "PATH": os.environ["PATH"],
        "OTEL_EXPORTER_OTLP_ENDPOINT": url,
        "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
    }
    with ExitStack() as stack:
        start = stack.enter_context
        dev = start(
            Process(
                ["message-hub", "dev", "--no-demo", "--port=0", "--nodes=1", "--data=data"], tmp_path, env
            )
        )
        env |= {name: dev.expect(rf"{name}=(\S+)\n")[1] for name in ("MESSAGE_HUB_URL", "MESSAGE_HUB_TOKEN")}
        for service in ("archive", "billing"):
            hub = start(Hub(service, url=env["MESSAGE_HUB_URL"], token=env["MESSAGE_HUB_TOKEN"]))
            hub.register(delivery={"mode": "pull"})
        hub.create_topic("orders")
        hub.subscribe("orders")

        shop = start(program("traced", "node", tmp_path, SECRET=SECRET, **env))
        start(program("traced", "python", tmp_path, **env))
        start(Process(["message-hub", "relay", "--database=shop.db", "--sender=shop"], tmp_path, env))

        http.post(shop.expect(r"listening at (\S+)\n")[1] + "/orders").raise_for_status()
        shop.expect("copy of order-7")
        path = until(lambda: path_to("process archive", spans))

    # The applications have made no other span, such as for a poll.
    own = [span for service, span in spans if service != "message-hub"]
    assert all(span in path for span in own)
    assert [(span.name, span.kind) for span in path if span in own] == [
        ("POST /orders", Span.SPAN_KIND_INTERNAL),
        ("send orders", Span.SPAN_KIND_PRODUCER),
        ("process orders", Span.SPAN_KIND_CONSUMER),
        ("send mail", Span.SPAN_KIND_PRODUCER),
        ("process mail", Span.SPAN_KIND_CONSUMER),
        ("send archive", Span.SPAN_KIND_PRODUCER),
        ("process archive", Span.SPAN_KIND_CONSUMER),
    ]
    assert "deliver mail" in [span.name for span in path]
    assert len({span.trace_id for span in path}) == 1

    assert path[-1].status.code == Status.STATUS_CODE_ERROR
    assert attributes(path[-1]).items() >= {"messaging.system": "message_hub", "error.type": "Reject"}.items()
    assert all(attributes(span)["hub.message_type"] for span in own if span.kind != Span.SPAN_KIND_INTERNAL)
