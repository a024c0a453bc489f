"""`message-hub bridge` with a real RabbitMQ. One file, so that one worker starts one broker."""

import base64
import gzip
import json
import re
import shlex
import signal
import socket
import time
from collections import defaultdict
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial

import pytest
from bridges import (
    Bridge,
    finding,
    from_hub,
    kill,
    receive,
    receive_contents,
    restarted,
    start_bridge,
    start_from_manual,
    to_hub,
)
from rabbitmq_server import corrupting_proxy

from relays import IS_LONG, contents, drain, node, proxy_to, rows_in
from support import ROOT, ended, http, program, pull_service, statuses, unique_name, until

EXACT_JSON = b'{"b": 9007199254740993,  "a":1.0}'
TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
TRACE = {"traceparent": f"00-{TRACE_ID}-b7ad6b7169203331-01", "tracestate": "shop=1"}
KEYED = {"ordering_key_header": "key"}
# Longer than the bridge waits before another try.
RETRY_SECONDS = 1.5
both_kinds = pytest.mark.parametrize("kind", ["classic", "quorum"])


def authorization(server):
    return {"Authorization": f"Bearer {server.token}"}


# --- What carries over ---


def test_properties_and_headers_reach_the_hub(server, broker, start, queue, target):
    headers = TRACE | {
        "hub-tenant": "acme",
        "hub-sender": "other",
        "key": 7,
        "city": "Köln",
        "CC": ["nobody"],
    }
    typed = {"list": [1], "urgent": True, "nothing": None, "table": {"a": "b"}}
    headers |= typed | {"price": Decimal("-1.25"), "at": datetime(2027, 1, 1, tzinfo=UTC), "raw": b"\xff"}
    broker.publish(queue, EXACT_JSON, type="placed", message_id="1", correlation_id="o7", headers=headers)

    with start(server.env, to_hub(queue, target, **KEYED)):
        url = f"{server.url}/api/v1/services/{target.service}/receive"
        response = http.post(url, json={"wait_seconds": 60}, headers=authorization(server))

    [message] = response.json()["messages"]
    assert EXACT_JSON in response.content
    assert (message["sender_service"], message["message_type"]) == ("legacy", "placed")
    assert (message["tenant"], message["ordering_key"]) == ("acme", "7")
    assert message["metadata"] == typed | {
        "key": 7,
        "city": "Köln",
        "price": -1.25,
        "at": 1_798_761_600,
        "raw": "%FF",
        "correlation_id": "o7",
        "content_type": "application/json",
    }
    assert TRACE_ID in message["traceparent"]
    assert message["tracestate"] == TRACE["tracestate"]


def test_a_bare_message_has_the_content_type_of_its_route_and_the_routing_key_or_queue_as_its_type(
    server, broker, start, queue, target
):
    exchange = broker.exchange(queue)
    broker.publish("order.placed", '<a b="c"/>', exchange=exchange)
    broker.publish("", "", exchange=exchange)

    with start(server.env, to_hub(queue, target, content_type="text/plain")) as bridge:
        received = {one["message_type"]: one["content"] for one in receive(target, 2)}
        assert received == {"order.placed": '<a b="c"/>', queue: ""}
        bridge.expect("no message_id")
        assert bridge.count("without_id") == 2


def test_fields_and_metadata_reach_the_exchange(server, hub, broker, start, queue, target):
    fields = {"sender_service": "shop", "target_service": target.service, "message_type": "placed"}
    fields |= {"tenant": "acme", "ordering_key": "k", "content": "CONTENT"}
    fields["metadata"] = {
        "correlation_id": "o7",
        "city": "Köln",
        "count": 1,
        "hub-sender": "other",
        "CC": "x",
    }
    request = json.dumps(fields).encode().replace(b'"CONTENT"', EXACT_JSON)
    headers = authorization(server) | TRACE | {"Content-Type": "application/json"}
    sent = http.post(f"{server.url}/api/v1/messages", content=request, headers=headers).json()["id"]

    with start(server.env, from_hub(target, broker.exchange(queue))):
        [(method, properties, body)] = broker.take(queue)
        assert ended(hub, sent)["status"] == "delivered"

    assert (method.routing_key, body) == ("placed", EXACT_JSON)
    assert (properties.message_id, properties.type, properties.correlation_id) == (sent, "placed", "o7")
    assert (properties.delivery_mode, properties.content_type) == (2, "application/json")
    assert TRACE_ID in properties.headers.pop("traceparent")
    assert properties.headers == {
        "city": "Köln",
        "count": 1,
        "hub-ordering-key": "k",
        "hub-sender": "shop",
        "hub-tenant": "acme",
        "hub-via": target.service,
        "tracestate": TRACE["tracestate"],
    }


def test_a_repeated_id_arrives_once_for_each_route(server, broker, start, target):
    queues = [broker.queue(), broker.queue()]
    for queue in queues:
        broker.publish(queue, queue, queue, message_id="1", content_type="text/plain")

    with start(server.env, *(to_hub(queue, target) for queue in queues)) as bridge:
        until(lambda: bridge.count("forwarded") + bridge.count("refused") == 4)
        assert bridge.count("refused") == 0
    assert sorted(contents(target)) == sorted(queues)


def test_the_example_of_the_manual_works_and_the_hub_shows_its_bridge(
    server, hub, broker, queue, target, tmp_path
):
    page = (ROOT / "docs/bridge.md").read_text()
    for line in re.findall(r"^message-hub ((?:services|topics) .*)", page, re.M):
        server.run(*shlex.split(line, comments=True))
    (tmp_path / "bridge.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.S)[1])
    options = ["--service=billing", "--scope", re.search(r"--scope (\S+)", page)[1]]
    token = server.run("token", "--secret-key-file", server.folder / "data/secret.key", *options)
    (tmp_path / "billing.token").write_text(token)
    target.subscribe("invoices")

    def shown():
        services = hub.call("GET", "/stats?service=billing")["services"]
        return next((one.get("outbox") or {} for one in services if one["name"] == "billing"), {})

    with Bridge(broker, tmp_path, server.env, "--file=bridge.yaml", "--token-file=billing.token") as bridge:
        bridge.expect("no queue 'invoices'")
        assert not bridge.is_ready()
        broker.exchange(queue, "order.placed", name="orders")
        broker.publish(broker.queue(name="invoices"), "1")
        hub.publish("orders", "order.placed", 2)

        assert [(one["sender_service"], one["content"]) for one in receive(target, 1)] == [("billing", 1)]
        assert [body for _, _, body in broker.take(queue)] == [b"2"]
        until(bridge.is_ready)
        until(lambda: shown().get("status") == "working")
        assert shown()["bridge"]
        assert "bridge" in shown()["explanation"]
        bridge.stop()
    until(lambda: shown()["status"] == "stopped")


def test_a_repeat_with_another_tracing_header_arrives_once(server, broker, start, queue, target):
    # With ten, a message and its repeat also meet in one batch.
    for number in map(str, range(10)):
        for span in "ab":
            broker.publish(queue, number, message_id=number, headers={"sentry-trace": span, "key": "k"})

    with start(server.env, to_hub(queue, target, **KEYED)) as bridge:
        until(lambda: bridge.count("forwarded") + bridge.count("refused") == 20)
        assert bridge.count("refused") == 0
    assert receive_contents(target, 10) == list(range(10))


def test_text_and_bytes_cross_the_hub_unchanged_on_routes_without_options(
    server, broker, start, queue, target
):
    sink = broker.queue()
    bodies = {
        "text/plain": b"12345",
        "application/x-protobuf": b"\x08\x96\x01",
        "application/json": EXACT_JSON,
    }
    for content_type, body in bodies.items():
        broker.publish(queue, gzip.compress(body), content_type=content_type, content_encoding="gzip")

    with start(server.env, to_hub(queue, target), from_hub(target, "", routing_key=sink)):
        assert {properties.content_type: body for _, properties, body in broker.take(sink, 3)} == bodies

    stored = target.call("GET", f"/messages?target_service={target.service}")["items"]
    stored = {one["metadata"]["content_type"]: one["content"] for one in stored}
    assert stored["text/plain"] == "12345"
    assert base64.b64decode(stored["application/x-protobuf"]) == bodies["application/x-protobuf"]


def test_a_mapped_routing_key_is_the_one_from_before_a_retry_queue(server, broker, start, queue, target):
    retry = {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
    broker.publish("order.placed", "1", exchange=broker.exchange(broker.queue(arguments=retry)))

    with start(server.env, to_hub(queue, target, map={"type": {"property": "routing_key"}})):
        assert [one["message_type"] for one in receive(target, 1)] == ["order.placed"]


def test_a_route_without_options_keeps_the_expiration_and_reports_the_reply_to_that_it_drops(
    server, hub, broker, start, queue, target
):
    # Only in a Celery task does this header say when to run.
    headers = {"eta": "2040-01-01T00:00:00+00:00"}
    before = datetime.now(UTC)
    broker.publish(queue, "1", reply_to="caller", expiration="600000", headers=headers)

    with start(server.env, to_hub(queue, target), sender=unique_name()) as bridge:
        [message] = receive(target, 1)
        assert bridge.counts("dropped_fields") == [1]
        assert finding(hub, f"{queue}.*has a reply_to.*`reply`")["code"] == "HUB-1214"

    expires_at = datetime.fromisoformat(ended(hub, message["id"])["expires_at"])
    assert before <= expires_at - timedelta(minutes=10) <= datetime.now(UTC)


def test_a_route_that_cannot_work_is_refused_with_its_line(server, broker, tmp_path):
    (tmp_path / "routes.yaml").write_text(
        "to_hub:\n  - queue: q\n    topic: t\n    map:\n      id: {pointer: id}\n"
    )

    with Bridge(broker, tmp_path, server.env, "--file=routes.yaml") as bridge:
        assert bridge.wait(60) == 2
        assert "line 5: to_hub[0].map.id.pointer" in bridge.output()


def test_the_bridge_connects_to_the_next_node_of_its_list(server, broker, start, queue, target):
    broker.publish(queue, "1")

    # A socket that does not listen refuses connections.
    with socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        urls = f"amqp://127.0.0.1:{down.getsockname()[1]}, {broker.url}"
        with start(server.env | {"MESSAGE_HUB_BRIDGE_BROKER": urls}, to_hub(queue, target)):
            assert receive_contents(target, 1) == [1]


# --- Halfway through a move ---


def test_an_unbound_type_blocks_its_key_until_the_route_skips_it(server, hub, broker, start, queue, target):
    exchange = broker.exchange(queue, "order.paid")
    for message_type in ["order.viewed", "order.paid"]:
        hub.send(target.service, message_type, 1, ordering_key="k")

    with start(server.env, from_hub(target, exchange), sender=unique_name()) as bridge:
        finding(hub, f"{exchange}.*no queue for the type order.viewed.*`skip_types`")
        assert broker.state(queue).message_count == 0
        bridge.stop()

    with start(server.env, from_hub(target, exchange, skip_types=["*.viewed"])) as bridge:
        assert [method.routing_key for method, _, _ in broker.take(queue)] == ["order.paid"]
        assert bridge.count("skipped") == 1


def test_with_one_exchange_bridged_both_ways_each_side_gets_each_event_once(
    server, hub, broker, queue, target, tmp_path
):
    events, to_the_hub, legacy = unique_name(), broker.queue(), pull_service(server)
    broker.exchange(to_the_hub, name=broker.exchange(queue, name=events))
    hub.create_topic(events)
    target.subscribe(events)
    legacy.subscribe(events)
    names = {"events": events, "to_hub": to_the_hub, "legacy": legacy.service}

    heading = "Bridge one exchange both ways"
    with start_from_manual(broker, tmp_path, server.env, "bridge.md", heading, **names) as bridge:
        broker.publish("t", "1", exchange=events, message_id="1")
        hub.publish(events, "t", 2)
        on_broker = {body: properties for _, properties, body in broker.take(queue, 2)}
        on_hub = {one["content"]: one for one in receive(target, 2)}

        # Each side causes a new event, and copies what came with the other side's.
        broker.publish("t", "3", exchange=events, message_id="3", headers=on_broker[b"2"].headers)
        hub.publish(events, "t", 4, metadata=on_hub[1]["metadata"])
        assert sorted(body for _, _, body in broker.take(queue, 2)) == [b"3", b"4"]
        assert sorted(receive_contents(target, 2)) == [3, 4]

        until(lambda: bridge.counts("skipped") == [2, 2])
        assert (bridge.count("forwarded"), bridge.count("refused")) == (4, 0)

    assert contents(target) == []
    assert [broker.state(name).message_count for name in [queue, f"{to_the_hub}.errors"]] == [0, 0]


# --- Refusals ---


@pytest.mark.parametrize(
    ("body", "properties", "reason"),
    [
        pytest.param(b"\x1f\x8b", {}, "UTF-8.*`content_type`", id="binary"),
        pytest.param(b"hello", {}, "not JSON.*`content_type`", id="text"),
        pytest.param(b"2", {"type": "unknown"}, "HUB-1207", id="type"),
        pytest.param(b"2", {"message_id": "1"}, "message_id", id="reused id"),
        pytest.param(b"x" * (2 << 20), {"content_type": "text/plain"}, "bytes|large", id="size"),
        pytest.param(b"2", {"headers": {"key": "a", "trace": "x" * 130_980}}, "metadata", id="full frame"),
        pytest.param(b"2", {"headers": {"key": "a", "hub-tenant": b"\xff"}}, "hub-tenant", id="binary label"),
    ],
)
def test_a_refused_message_goes_to_the_error_queue_and_does_not_block_its_key(
    server, broker, start, queue, target, body, properties, reason
):
    target.register(delivery={"mode": "pull"}, message_types=["known"])
    publish = partial(broker.publish, queue, type="known", headers={"key": "a"})
    properties = {"message_id": "2", "expiration": "600000", "user_id": "test"} | properties
    publish("1", message_id="1")
    publish(body, **properties)
    publish("3", message_id="3")

    with start(server.env, to_hub(queue, target, **KEYED)) as bridge:
        assert receive_contents(target, 2) == [1, 3]
        until(lambda: bridge.count("refused") == 1)
        bridge.stop()

    [(_, copy, copied_body)] = broker.take(f"{queue}.errors")
    assert re.search(reason, copy.headers["hub-error"])
    assert (copied_body, copy.message_id, copy.headers["key"]) == (body, properties["message_id"], "a")
    assert copy.expiration is None
    assert broker.state(queue).message_count == 0


def test_a_message_without_a_mapped_field_goes_to_the_error_queue_and_shows_in_the_overview(
    server, hub, broker, start, queue, target
):
    broker.publish(queue, "{}")

    with start(server.env, to_hub(queue, target, map={"id": {"pointer": "/id"}}), sender=unique_name()):
        finding(hub, f"could not carry a message once.*{queue}.errors: /id of the body is missing")

    [(_, copy, _)] = broker.take(f"{queue}.errors")
    assert copy.headers["hub-error"] == "/id of the body is missing"


def test_a_message_that_would_loop_goes_to_the_error_queue(server, hub, broker, start, queue, target):
    topic, errors = unique_name(), broker.queue("quorum")
    hub.create_topic(topic)
    target.subscribe(topic)
    hub.publish(topic, "t", 1)

    back = {"queue": queue, "topic": topic, "error_queue": errors}
    with start(server.env, from_hub(target, "", routing_key=queue), back):
        [(_, copy, _)] = broker.take(errors)
        assert "would loop" in copy.headers["hub-error"]
        until(lambda: statuses(hub, target.service) == ["delivered"])


@both_kinds
def test_only_the_returned_messages_of_a_batch_get_a_nack(server, hub, broker, start, target, kind):
    queue = broker.queue(kind)
    types = ["bound", "bound", "unbound", "bound"] * 5
    sent = {hub.send(target.service, name, 1, max_retries=0): name for name in types}
    routable = {message_id for message_id, name in sent.items() if name == "bound"}

    with start(server.env, from_hub(target, broker.exchange(queue, "bound"))) as bridge:
        assert {one for one in sent if ended(hub, one)["status"] == "delivered"} == routable
        assert bridge.count("refused") == types.count("unbound")
    assert {properties.message_id for _, properties, _ in broker.take(queue, len(routable))} == routable


def test_the_step_of_a_saga_is_rejected(server, hub, broker, start, queue, target):
    step = {"name": "ship", "target_service": target.service, "pivot": True}
    step["action"] = {"message_type": "ship", "content": 1}

    with start(server.env, from_hub(target, broker.exchange(queue))):
        saga = hub.call("POST", "/sagas?wait=60", {"sender_service": hub.service, "steps": [step]})
    assert (saga["status"], saga["cause"]) == ("compensated", "rejected")
    assert broker.state(queue).message_count == 0


def test_refused_messages_without_ids_each_reach_the_error_queue_once(server, broker, start, queue, target):
    bodies = [b"\xff%d" % number for number in range(50)]
    broker.publish(queue, *bodies)

    with start(server.env, to_hub(queue, target)) as bridge:
        until(lambda: bridge.count("refused") == len(bodies))
        assert sorted(body for _, _, body in broker.take(f"{queue}.errors", len(bodies))) == sorted(bodies)
        assert broker.state(f"{queue}.errors").message_count == 0


@both_kinds
def test_binary_ids_and_names_arrive_percent_encoded(server, broker, start, target, kind):
    queue = broker.queue(kind)
    headers = {"nested": [{b"\xfe": 1}, None, True, 1 << 40], b"a\xff": "b"}
    properties = {"correlation_id": b"\xff\x00", "app_id": b"\xff", "timestamp": 1, "priority": 1}
    broker.publish(queue, "1", "1", message_id=b"\xff", headers=headers, **properties)
    broker.publish(b"\xff", "2", exchange=broker.exchange(queue), type="t", message_id=b"\xfe")

    with start(server.env, to_hub(queue, target)) as bridge:
        until(lambda: bridge.count("forwarded") == 3)

    first, second = sorted(drain(target), key=lambda one: one["content"])
    assert first["metadata"] == {
        "a%FF": "b",
        "nested": [{"%FE": 1}, None, True, 1 << 40],
        "correlation_id": "%FF%00",
        "content_type": "application/json",
    }
    assert second["content"] == 2


# --- Queues that would lose messages ---

NO_REDELIVERY = {"x-queue-type": "quorum", "x-delivery-limit": 0}
OTHER_ARGUMENTS = {
    "x-max-length-bytes": 10**10,
    "x-overflow": "reject-publish",
    "x-queue-leader-locator": "balanced",
    "x-single-active-consumer": True,
}


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        pytest.param({"auto_delete": True}, "is auto-delete", id="auto-delete"),
        pytest.param({"auto_delete": True, "durable": False}, "is auto-delete", id="transient"),
        pytest.param({"arguments": NO_REDELIVERY}, "x-delivery-limit of 0", id="limit"),
        pytest.param({"arguments": NO_REDELIVERY | OTHER_ARGUMENTS}, "x-delivery-limit of 0", id="arguments"),
        pytest.param({"arguments": {"x-queue-type": "stream"}}, "is a stream", id="stream"),
    ],
)
def test_a_lossy_queue_is_refused_and_keeps_its_messages(server, broker, start, target, settings, reason):
    queue = unique_name()
    with broker.channel() as channel:
        channel.queue_declare(queue, **{"durable": True} | settings)
    broker.publish(queue, "1")

    with start(server.env, to_hub(queue, target)) as bridge:
        bridge.expect(f"retrying: .*{reason}")
        assert not bridge.is_ready()
        bridge.stop()

    until(lambda: broker.state(queue).message_count == 1)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        pytest.param(
            NO_REDELIVERY | {"x-overflow": "drop-head", "x-single-active-consumer": True},
            "x-delivery-limit of 0",
            id="limit",
        ),
        pytest.param(
            NO_REDELIVERY | {"x-dead-letter-strategy": "at-most-once", "x-quorum-initial-group-size": 5},
            "x-delivery-limit of 0",
            id="quorum-arguments",
        ),
        pytest.param({"x-queue-type": "stream"}, "is a stream", id="stream"),
    ],
)
def test_a_lossy_queue_is_refused_although_its_name_fills_the_brokers_errors(
    server, broker, start, target, arguments, reason
):
    queue = broker.queue(arguments=arguments, name=unique_name().ljust(200, "q"))

    with start(server.env, to_hub(queue, target)) as bridge:
        bridge.expect(f"retrying: .*{reason}")
        assert not bridge.is_ready()


def test_a_route_starts_once_its_lossy_queue_is_replaced(server, broker, start, target):
    queue = broker.queue(arguments=NO_REDELIVERY)

    with start(server.env, to_hub(queue, target)) as bridge:
        bridge.expect("x-delivery-limit of 0")
        with broker.channel() as channel:
            channel.queue_delete(queue)
        broker.publish(broker.queue("quorum", OTHER_ARGUMENTS | {"x-delivery-limit": 5}, queue), "1")

        assert receive_contents(target, 1) == [1]
        assert "cannot check" not in bridge.output()


def test_a_queue_whose_long_name_breaks_the_check_is_consumed_only_if_the_route_skips_it(
    server, broker, start, target
):
    queue = broker.queue(name="я" * 60)
    broker.publish(queue, "1", type="t")

    with start(server.env, to_hub(queue, target)) as bridge:
        bridge.expect("retrying: cannot check.*skip_queue_check.*INTERNAL_ERROR")
        assert not bridge.is_ready()
        assert broker.state(queue).message_count == 1

    with start(server.env, to_hub(queue, target, skip_queue_check=True)):
        assert receive_contents(target, 1) == [1]


def test_a_route_asks_for_an_error_queue_whose_name_breaks_the_lookup(server, broker, start, target):
    queue = broker.queue(name="ю" * 120)
    broker.publish(queue, "1", type="t")

    with start(server.env, to_hub(queue, target, skip_queue_check=True)) as bridge:
        bridge.expect("retrying: .*INTERNAL_ERROR.*non-ASCII.*error queue")
        assert not bridge.is_ready()

        broker.queue(name=f"{queue}.errors")
        assert receive_contents(target, 1) == [1]


def test_the_check_does_not_recreate_a_deleted_queue(server, broker, start, queue):
    target = server.client(unique_name())

    with start(server.env, to_hub(queue, target)) as bridge:
        bridge.expect("retrying: .*HUB-")
        with broker.channel() as channel:
            channel.queue_delete(queue)
        target.register(delivery={"mode": "pull"})

        bridge.expect(f"no queue '{queue}'")
        assert "cannot check" not in bridge.output()


@pytest.mark.extended
def test_without_permission_to_check_a_queue_is_consumed_only_if_the_route_skips_the_check(
    server, broker, start, queue, target
):
    env = server.env | {"MESSAGE_HUB_BRIDGE_BROKER": broker.restricted_url(r"\.errors$")}
    broker.publish(queue, "1")

    with start(env, to_hub(queue, target)) as bridge:
        bridge.expect("retrying: cannot check.*skip_queue_check.*ACCESS_REFUSED")
        assert not bridge.is_ready()
        assert broker.state(queue).consumer_count == 0

    with start(env, to_hub(queue, target, skip_queue_check=True)):
        assert receive_contents(target, 1) == [1]


def test_a_route_that_skips_the_check_stops_at_the_first_message_of_a_stream(server, broker, start, target):
    stream = broker.queue("stream")

    with start(server.env, to_hub(stream, target, skip_queue_check=True)) as bridge:
        until(bridge.is_ready)
        broker.publish(stream, "1")
        bridge.expect("stopped: .*stream")
        assert not bridge.is_ready()


@both_kinds
@pytest.mark.parametrize("skips_check", [False, True])
def test_a_message_that_was_moved_out_of_a_stream_is_carried(
    server, broker, start, target, kind, skips_check
):
    queue = broker.queue(kind)
    broker.publish(queue, "1", headers={"x-stream-offset": 7})

    with start(server.env, to_hub(queue, target, skip_queue_check=skips_check)):
        assert receive_contents(target, 1) == [1]


def test_a_malformed_message_stops_its_route_before_the_delivery_limit_drops_it(
    server, broker, start, target
):
    queue = broker.queue("quorum", {"x-delivery-limit": 2})
    broker.publish(queue, "1", headers={"malformed": "text"})

    # `S` is the type tag of a text, and no type has the tag `?`.
    with (
        corrupting_proxy(broker, b"malformedS", b"malformed?") as url,
        start(server.env | {"MESSAGE_HUB_BRIDGE_BROKER": url}, to_hub(queue, target)) as bridge,
    ):
        bridge.expect("stopped: .*malformed message")
        time.sleep(RETRY_SECONDS)
        assert not bridge.is_ready()

        [(_, properties, body)] = broker.take(queue)
        assert (body, properties.headers["x-delivery-count"]) == (b"1", 2)


# --- Waiting ---


def test_messages_use_no_retry_once_their_exchange_is_known_to_be_gone(
    server, hub, broker, start, queue, target
):
    exchange = broker.exchange(queue)
    send = partial(hub.send, target.service, "t", 1, max_retries=0)

    with start(server.env, from_hub(target, exchange)):
        assert ended(hub, send())["status"] == "delivered"
        with broker.channel() as channel:
            channel.exchange_delete(exchange)
        assert ended(hub, send())["status"] == "dead_letter"

        waiting = send()
        time.sleep(RETRY_SECONDS)
        # The new exchange would return the message until it has its binding.
        server.run("services", "pause", target.service)
        broker.exchange(queue, name=exchange)
        server.run("services", "resume", target.service)
        assert ended(hub, waiting)["status"] == "delivered"


@pytest.fixture
def strict_queue(broker):
    """A quorum queue that is shown to drop a message when it is first requeued."""
    dropped = broker.queue()
    queue = broker.queue(
        "quorum", {"x-delivery-limit": 0, "x-dead-letter-exchange": broker.exchange(dropped)}
    )
    broker.publish(queue, "requeued")
    with broker.channel() as channel:
        channel.basic_reject(until(lambda: channel.basic_get(queue)[0]).delivery_tag)
    broker.take(dropped)
    return queue


def test_an_unknown_target_uses_up_no_delivery_limit(server, broker, start, strict_queue):
    target = server.client(unique_name())
    broker.publish(strict_queue, "1")

    with start(server.env, to_hub(strict_queue, target)) as bridge:
        bridge.expect("retrying: .*HUB-")
        time.sleep(RETRY_SECONDS)
        assert not bridge.is_ready()

        target.register(delivery={"mode": "pull"})
        assert receive_contents(target, 1) == [1]


def test_a_full_backlog_uses_up_no_delivery_limit(broker, start, strict_queue, tmp_path):
    broker.publish(strict_queue, *map(str, range(15)), headers={"key": "a"})

    with node(tmp_path, "messages.backlog_limit=10") as hub:
        target = pull_service(hub)
        with start(hub.env, to_hub(strict_queue, target, **KEYED)) as bridge:
            bridge.expect("HUB-1206")
            assert receive_contents(target, 15) == list(range(15))


def test_raising_the_prefetch_uses_up_no_delivery_limit(server, broker, start, strict_queue, target):
    broker.publish(strict_queue, *map(str, range(300)), headers={"key": "a"})

    with start(server.env, to_hub(strict_queue, target, **KEYED)):
        until(lambda: target.call("GET", f"/services/{target.service}/backlog")["accepted_total"] == 300)


def test_a_route_holds_few_large_messages_while_the_hub_is_full(broker, start, queue, tmp_path):
    broker.publish(queue, *["x" * 900_000] * 60, content_type="text/plain")

    with (
        node(tmp_path, "messages.backlog_limit=10") as hub,
        start(hub.env, to_hub(queue, pull_service(hub))) as bridge,
    ):
        bridge.expect("HUB-1206")
        time.sleep(RETRY_SECONDS)
        assert broker.state(queue).message_count >= 15


def test_a_hub_that_is_down_uses_up_no_delivery_limit(broker, start, strict_queue, tmp_path):
    with node(tmp_path) as hub:
        target = pull_service(hub)
        with start(hub.env, to_hub(strict_queue, target, **KEYED)) as bridge:
            until(bridge.is_ready)
            kill(hub)
            broker.publish(strict_queue, "1", "2", "3", headers={"key": "a"})
            bridge.expect("retrying: ")
            until(lambda: broker.state(strict_queue).message_count == 0)
            time.sleep(120 if IS_LONG else RETRY_SECONDS)

            with restarted(hub, tmp_path):
                assert receive_contents(target, 3) == [1, 2, 3]


def test_a_message_that_expires_while_the_hub_is_down_is_skipped(broker, start, queue, tmp_path):
    with node(tmp_path) as hub:
        target = pull_service(hub)
        with start(hub.env, to_hub(queue, target)) as bridge:
            until(bridge.is_ready)
            kill(hub)
            broker.publish(queue, "1", expiration="1000")
            bridge.expect("retrying: ")
            # These wait behind the request that the bridge repeats.
            broker.publish(queue, "2", expiration="1000")
            broker.publish(queue, "3", expiration="600000")
            until(lambda: broker.state(queue).message_count == 0)
            time.sleep(RETRY_SECONDS)

            with restarted(hub, tmp_path):
                until(lambda: bridge.count("skipped") + bridge.count("forwarded") == 3)
                assert (bridge.count("skipped"), contents(target)) == (2, [3])


def test_a_stopping_bridge_forwards_the_messages_that_it_holds(broker, start, strict_queue, tmp_path):
    with node(tmp_path) as hub:
        target = pull_service(hub)
        with start(hub.env, to_hub(strict_queue, target, **KEYED)) as bridge:
            until(bridge.is_ready)
            hub.send_signal(signal.SIGSTOP)
            for body in "123":
                broker.publish(strict_queue, body, headers={"key": "a"})
                until(lambda: broker.state(strict_queue).message_count == 0)
            assert bridge.count("forwarded") == 0

            bridge.terminate()
            hub.send_signal(signal.SIGCONT)
            assert bridge.wait(60) == 0

        assert receive_contents(target, 3) == [1, 2, 3]


def test_a_stopping_bridge_retries_until_its_stop_times_out(broker, start, queue, tmp_path):
    with node(tmp_path) as hub, start(hub.env, to_hub(queue, pull_service(hub))) as bridge:
        until(bridge.is_ready)
        kill(hub)
        broker.publish(queue, "1")
        bridge.expect("retrying: ")

        bridge.stop()
        bridge.expect("warning: the stop has timed out")

    assert [body for _, _, body in broker.take(queue)] == [b"1"]


@pytest.mark.extended
def test_messages_that_the_queue_drops_at_its_consumer_timeout_still_reach_the_hub(broker, start, tmp_path):
    dropped = broker.queue()
    limits = {"x-delivery-limit": 0, "x-consumer-timeout": 10_000}
    queue = broker.queue("quorum", limits | {"x-dead-letter-exchange": broker.exchange(dropped)})
    broker.publish(queue, *map(str, range(15)), headers={"key": "a"})

    with node(tmp_path, "messages.backlog_limit=10") as hub:
        target = pull_service(hub)
        with start(hub.env, to_hub(queue, target, **KEYED)) as bridge:
            # These wait behind the batch that the bridge is sending.
            bridge.expect("HUB-1206")
            broker.publish(queue, *map(str, range(15, 20)), headers={"key": "a"})
            broker.take(dropped, 5)
            # These are in the queue when the route returns to its full prefetch.
            broker.publish(queue, *map(str, range(20, 25)), headers={"key": "a"})

            assert receive_contents(target, 25) == list(range(25))


def test_a_route_goes_on_when_its_queue_is_recreated_while_messages_wait(broker, start, queue, tmp_path):
    broker.publish(queue, *map(str, range(11)))

    with node(tmp_path, "messages.backlog_limit=10") as hub:
        target = pull_service(hub)
        with start(hub.env, to_hub(queue, target)) as bridge:
            bridge.expect("HUB-1206")
            broker.publish(queue, "11")
            until(lambda: broker.state(queue).message_count == 0)

            with broker.channel() as channel:
                channel.queue_delete(queue)
            broker.publish(broker.queue(name=queue), "12")

            assert sorted(receive_contents(target, 13)) == list(range(13))


# --- One consumer for ordering keys ---


def test_a_standby_takes_over_and_does_not_double_what_the_hub_has_accepted(server, broker, start, target):
    queue = broker.queue("quorum")
    route = to_hub(queue, target, **KEYED)
    broker.publish(queue, "1", message_id="1", headers={"key": "a"})

    with proxy_to(server, hangs=rows_in) as proxy, start(proxy.env, route) as first:
        until(proxy.unanswered_batches)
        assert contents(target) == [1]
        broker.publish(queue, "2", message_id="2", headers={"key": "a"})

        with start(server.env, route) as second:
            second.expect("stands by")
            until(second.is_ready)
            assert broker.state(queue).consumer_count == 1

            kill(first)
            second.expect("takes over")
            until(lambda: second.count("forwarded") == 2)
            assert contents(target) == [2]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("virtual_host", "name"), [("shop", "ж" * 30), ("büro", "q" * 60)], ids=["queue", "virtual host"]
)
def test_a_standby_is_ready_despite_a_non_ascii_name(server, broker, target, tmp_path, virtual_host, name):
    broker = broker.virtual_host(virtual_host)
    start = partial(start_bridge, broker, tmp_path)
    route = to_hub(broker.queue(name=name), target, **KEYED)

    with start(server.env, route) as first:
        until(first.is_ready)

        with start(server.env, route) as second:
            second.expect("stands by")
            until(second.is_ready)

            first.stop()
            broker.publish(name, "1", type="t", headers={"key": "a"})
            assert receive_contents(target, 1) == [1]


@pytest.mark.parametrize(("kind", "name"), [("classic", None), ("quorum", None), ("classic", "aufträge")])
def test_a_route_with_keys_waits_for_a_foreign_consumer_to_leave(server, broker, start, target, kind, name):
    queue = broker.queue(kind, name=name)
    broker.publish(queue, "1", "2", "3", headers={"key": "a"})

    with broker.channel() as foreign:
        foreign.basic_qos(prefetch_count=1)
        assert next(foreign.consume(queue))[2] == b"1"

        with start(server.env, to_hub(queue, target, **KEYED)) as bridge:
            bridge.expect("another consumer")
            assert "stands by" not in bridge.output()
            assert not bridge.is_ready()
            assert contents(target) == []

            foreign.close()
            assert receive_contents(target, 3) == [1, 2, 3]


# --- Kills ---


class Flow:
    """Numbers go from an AMQP program through a topic to a pull service and another AMQP program."""

    def __init__(self, stack, hub, broker, folder, kind, publisher, consumer):
        source, sink, topic = broker.queue(kind), broker.queue(kind), unique_name()
        self.subscriber, stand_in = pull_service(hub), pull_service(hub)
        stand_in.create_topic(topic)
        stand_in.subscribe(topic)
        self.subscriber.subscribe(topic)
        self.routes = [{"queue": source, "topic": topic, **KEYED}, from_hub(stand_in, broker.exchange(sink))]

        service = partial(program, "amqp_service", folder=folder, BROKER=broker.url)
        self.publisher = stack.enter_context(service(f"{publisher}:publish", QUEUE=source))
        self.consumer = stack.enter_context(service(f"{consumer}:consume", QUEUE=sink))

    def consumed(self):
        """The number and the key of each hub id, in the order of their first arrival."""
        lines = re.findall(r"got (\d+) (\S+) (\S+)\n", self.consumer.output())
        return [(int(number), key) for number, key, _ in dict.fromkeys(lines)]

    def assert_complete(self):
        count = int(self.publisher.expect(r"published (\d+)\n")[1])
        until(lambda: len(set(self.consumed())) == count)
        pulled = [(one["content"], one["ordering_key"]) for one in drain(self.subscriber)]

        for arrived in [pulled, self.consumed()]:
            assert sorted(number for number, _ in arrived) == list(range(count))
            keys = defaultdict(list)
            for number, key in arrived:
                keys[key].append(number)
            assert len(keys) < count
            assert [numbers for numbers in keys.values() if numbers != sorted(numbers)] == []


def wait_for_traffic(bridge):
    before = bridge.counts("forwarded")
    until(lambda: all(now >= old + 20 for now, old in zip(bridge.counts("forwarded"), before, strict=True)))


@pytest.mark.extended
def test_kills_of_bridge_hub_and_broker_lose_double_and_reorder_nothing(broker, start, tmp_path):
    with ExitStack() as stack:
        hub = stack.enter_context(node(tmp_path))
        flows = [
            Flow(stack, hub, broker, tmp_path, "quorum", "python", "typescript"),
            Flow(stack, hub, broker, tmp_path, "classic", "typescript", "python"),
        ]
        routes = [route for flow in flows for route in flow.routes]
        bridge = stack.enter_context(start(hub.env, *routes))
        until(lambda: all(flow.consumed() for flow in flows))

        # The broker goes last, so that the leases of the other two kills expire while it starts.
        for _ in range(5 if IS_LONG else 1):
            wait_for_traffic(bridge)
            kill(bridge)
            bridge = stack.enter_context(start(hub.env, *routes))

            wait_for_traffic(bridge)
            kill(hub)
            hub = stack.enter_context(restarted(hub, tmp_path))

            wait_for_traffic(bridge)
            broker.crash()
            for flow in flows:
                flow.publisher.expect("reconnecting")

        wait_for_traffic(bridge)
        (tmp_path / "stop").touch()
        for flow in flows:
            flow.assert_complete()
