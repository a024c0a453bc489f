"""What a message inherits from the handler that sends it, with and without OpenTelemetry."""

import json
import sys

from support import PROJECT, run

TRACE_ID = "1234567890abcdef" * 2
CORRELATION_ID = "order 7: 100% größer"
WAYS = ["send", "request", "batch", "saga", "transaction", "held", "outgoing"]


def forward(mode, folder):
    incoming = {
        "traceparent": f"00-{TRACE_ID}-1234567890abcdef-01",
        "tracestate": "shop=1",
        "metadata": {"correlation_id": CORRELATION_ID},
    }
    return json.loads(
        run(sys.executable, PROJECT / "programs/forwarder.py", mode, json.dumps(incoming), cwd=folder)
    )


def assert_inherited(arrived):
    seen = {way: (TRACE_ID in (parent or ""), *rest) for way, (parent, *rest) in arrived.items()}
    others = {"own": (True, "shop=1", "own"), "unrelated": (False, None, None)}
    assert seen == dict.fromkeys(WAYS, (True, "shop=1", CORRELATION_ID)) | others


def test_messages_inherit_without_any_optional_library(tmp_path):
    result = forward("plain", tmp_path)

    assert_inherited(result["arrived"])
    assert not {"opentelemetry", "pydantic", "sqlalchemy", "django", "starlette"} & set(result["modules"])


def test_opentelemetry_gets_producer_and_consumer_spans_but_none_for_polls(tmp_path):
    result = forward("traced", tmp_path)
    assert_inherited(result["arrived"])

    spans = [span for span in result["spans"] if TRACE_ID in span["context"]["trace_id"]]
    [root] = [span for span in spans if span["parent_id"] == "0x1234567890abcdef"]
    producers = [(span["name"], span["parent_id"]) for span in spans if span["kind"] == "SpanKind.PRODUCER"]
    assert producers == [("send shop", root["context"]["span_id"])] * 6

    consumers = [span for span in spans if span["name"] == "process shop"]
    assert len({span["attributes"]["messaging.message.id"] for span in consumers}) == len(WAYS) + 1
    assert root["attributes"]["messaging.system"] == "message_hub"

    sent = [span["attributes"]["hub.message_type"] for span in spans if span["name"] == "send shop"]
    assert set(sent) < {span["attributes"]["hub.message_type"] for span in consumers} == {*WAYS, "own"}

    everything = json.dumps(result["spans"])
    assert [path in everything for path in ("/register", "/receive", "/check-backs")] == [True, False, False]
