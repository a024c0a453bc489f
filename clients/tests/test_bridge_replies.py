"""Requests and replies through `message-hub bridge`, with real frameworks and the routes of the manual."""

import json
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial

import pika
import pytest
import yaml
from bridges import (
    finding,
    from_hub,
    kill,
    restarted,
    routes_of_manual,
    start_from_manual,
    to_hub,
)
from celery import Celery

from message_hub import ReplyError
from relays import drain, node, proxy_to, rows_in, token
from support import ended, program, pull_service, statuses, unique_name, until

DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"
RECIPES = "bridge-frameworks.md"


@pytest.fixture
def other(server, broker):
    """A pull service that stands for the consumer of a queue with the same name."""
    service = pull_service(server)
    broker.queue(name=service.service)
    return service


@pytest.fixture
def recipe(server, broker, target, other, tmp_path):
    """Starts the routes of a page, in which `target` has moved to the hub, and `other` has not."""
    broker.queue(name=target.service)
    names = dict.fromkeys(["prices", "mail", "mailer"], target.service)
    names |= dict.fromkeys(["stock", "reports"], other.service)
    return partial(start_from_manual, broker, tmp_path, server.env, **names)


def lease(target):
    path = f"/services/{target.service}/receive"
    [message] = until(lambda: target.call("POST", path, {"wait_seconds": 20})["messages"])
    return message


def ack(target, message, reply):
    target.call("POST", f"/messages/{message['id']}/ack", {"reply": reply})


def reject(target, message, reason):
    body = {"attempt": message["attempt"], "reject": True, "reason": reason}
    target.call("POST", f"/messages/{message['id']}/nack", body)


def send_reply(broker, request, body, **properties):
    with broker.channel() as channel:
        properties = pika.BasicProperties(correlation_id=request.correlation_id, **properties)
        channel.basic_publish("", request.reply_to, body, properties)


@contextmanager
def amqp_caller(broker, queue):
    """Yields a function that sends a request with direct reply-to, and one that waits for the next reply."""
    with broker.channel() as channel:
        replies = []
        channel.basic_consume(DIRECT_REPLY_TO, lambda *reply: replies.append(reply[2:]), auto_ack=True)

        def request(body, **properties):
            channel.basic_publish(
                "", queue, body, pika.BasicProperties(reply_to=DIRECT_REPLY_TO, **properties)
            )

        def next_reply():
            until(lambda: channel.connection.process_data_events() or replies)
            return replies.pop(0)

        yield request, next_reply


# --- AMQP callers ---


def test_a_slow_reply_holds_up_no_other(broker, recipe, target):
    with (
        recipe("bridge.md", "Requests and replies"),
        amqp_caller(broker, target.service) as (request, next_reply),
    ):
        request("1", correlation_id="slow")
        slow = lease(target)
        request("2", correlation_id="quick", content_type="text/plain")
        ack(target, lease(target), "two")

        properties, body = next_reply()
        assert (properties.correlation_id, properties.content_type, body) == ("quick", "text/plain", b"two")

        ack(target, slow, {"price": 1})
        properties, body = next_reply()
        assert (properties.correlation_id, json.loads(body)) == ("slow", {"price": 1})


def test_a_caller_gets_the_reason_for_which_its_request_has_died(server, broker, start, queue, target):
    replies = broker.queue()
    broker.publish(queue, "1", reply_to=replies, correlation_id="c")

    with start(server.env, to_hub(queue, target, reply=True)):
        reject(target, lease(target), "no such article")
        [(_, properties, body)] = broker.take(replies)

    assert (properties.correlation_id, properties.headers) == ("c", {"hub-error": "no such article"})
    assert json.loads(body) == {"error": "no such article"}


def test_a_stopping_bridge_publishes_the_replies_that_still_arrive(server, broker, start, queue, target):
    replies = broker.queue()
    broker.publish(queue, "1", reply_to=replies)

    with start(server.env, to_hub(queue, target, reply=True)) as bridge:
        request = lease(target)
        bridge.terminate()
        until(lambda: broker.state(queue).consumer_count == 0)
        ack(target, request, 2)
        assert bridge.wait(60) == 0

    assert [body for _, _, body in broker.take(replies)] == [b"2"]


def test_a_reply_that_a_stop_has_cut_off_shows_in_the_overview(server, hub, broker, start, queue, target):
    broker.publish(queue, "1", reply_to=broker.queue())

    with start(server.env, to_hub(queue, target, reply=True), sender=unique_name()) as bridge:
        until(lambda: bridge.count("forwarded") == 1)
        bridge.terminate()
        until(lambda: broker.state(queue).consumer_count == 0)
        bridge.stop()

    finding(hub, f"{queue}.*stopped before a reply")


def test_a_route_with_replies_takes_no_request_without_the_scope_to_read_them(
    server, broker, start, queue, target
):
    broker.publish(queue, "1", reply_to="caller")
    env = server.env | {"MESSAGE_HUB_TOKEN": token(server, "legacy")}

    with start(env, to_hub(queue, target, reply=True)) as bridge:
        bridge.expect("retrying: .*messages:read")
        assert not bridge.is_ready()
        assert broker.state(queue).message_count == 1


# --- Callers on the hub ---


def test_each_message_is_acked_with_its_own_reply(hub, broker, recipe, other):
    sent = [hub.send(other.service, "t", number, keep_reply=True) for number in range(2)]

    with recipe("bridge.md", "Requests and replies"):
        requests = {body: properties for _, properties, body in broker.take(other.service, 2)}
        send_reply(broker, requests[b"1"], "12345", content_type="text/plain")
        assert ended(hub, sent[1])["reply"]["body"] == "12345"
        assert sorted(statuses(hub, other.service)) == ["delivered", "delivering"]

        send_reply(broker, requests[b"0"], "12345")
        assert ended(hub, sent[0])["reply"]["body"] == 12345


def test_a_request_without_a_reply_is_retried_under_its_id(server, hub, broker, start, queue, target):
    sent = hub.send(target.service, "t", 1)
    route = from_hub(target, "", routing_key=queue, reply={"timeout_seconds": 1})

    with start(server.env, route, sender=unique_name()), broker.channel() as channel:
        requests = channel.consume(queue, auto_ack=True)
        assert [next(requests)[1].correlation_id for _ in range(2)] == [sent, sent]
        finding(hub, f"{sent}: no reply within")


def test_a_reply_that_is_too_large_does_not_repeat_the_request(server, hub, broker, start, queue, target):
    sent = hub.send(target.service, "t", 1, keep_reply=True)

    with start(server.env, from_hub(target, "", routing_key=queue, reply=True)):
        [(_, request, _)] = broker.take(queue)
        send_reply(broker, request, "x" * 70_000, content_type="text/plain")
        message = ended(hub, sent)

    assert (message["status"], message["reply"]) == ("delivered", {"status": 200})


# --- Frameworks ---


def test_nestjs_gets_and_gives_replies_errors_and_events(
    server, hub, broker, recipe, target, other, tmp_path
):
    events = pull_service(server)
    env = {"BROKER": broker.url, "PRICES": target.service, "STOCK": other.service}

    with (
        recipe(RECIPES, "NestJS"),
        recipe(RECIPES, "Events for NestJS", stock_events=events.service),
        program("nest_app", "typescript", tmp_path, **env) as nest,
    ):
        received = {one["message_type"]: one for one in [lease(target), lease(target)]}
        assert received["price.changed"]["content"] == received["price.get"]["content"] == {"sku": "a"}
        ack(target, received["price.get"], {"price": 5})
        nest.expect('reply {"price":5}')
        reject(target, lease(target), "no such price")
        nest.expect("error no such price")

        assert hub.request(other.service, "stock.count", {"sku": "a"}) == {"sku": "a", "count": 3}
        with pytest.raises(ReplyError, match="there is no such article"):
            hub.request(other.service, "stock.count", {"sku": "unknown"})
        hub.send(events.service, "stock.restocked", {"sku": "b"})
        nest.expect("restocked b")


def test_faststream_gets_and_gives_replies_and_publishes_without_a_payload(
    hub, broker, recipe, target, other, tmp_path
):
    env = {"BROKER": broker.url, "PRICES": target.service, "STOCK": other.service}

    with recipe(RECIPES, "FastStream") as bridge, program("faststream_app", "python", tmp_path, **env) as app:
        for content, reply in [({"sku": "a"}, {"price": 5}), ("01234", "12345"), (None, {"all": 1})]:
            request = lease(target)
            assert request["content"] == content
            ack(target, request, reply)
            app.expect(f"reply {reply!r}")
        assert lease(target)["content"] is None

        assert hub.request(other.service, "t", "a") == {"sku": "a", "count": 3}
        assert (bridge.count("without_id"), bridge.count("refused")) == (0, 0)


def test_a_celery_task_keeps_its_name_id_time_and_expiry_and_gets_its_result(broker, recipe, target):
    soon = datetime.now(UTC).replace(microsecond=0) + timedelta(hours=1)

    with recipe(RECIPES, "Celery") as bridge, Celery(broker=broker.url, backend="rpc://") as celery:
        send = partial(celery.send_task, "mail.send", queue=target.service)
        with pytest.raises(RuntimeError, match="has expired"):
            send([0], eta=soon, expires=soon - timedelta(minutes=1)).get(timeout=120)
        with pytest.raises(RuntimeError, match="errors: the body is not"):
            send([0], compression="gzip").get(timeout=120)

        later = send([1], eta=soon, expires=soon + timedelta(minutes=1))

        done = send([2], {"to": "ada"})
        task = lease(target)
        assert (task["message_type"], task["content"][:2]) == ("mail.send", [[2], {"to": "ada"}])
        ack(target, task, "sent")
        assert done.get(timeout=120) == "sent"

        without_result = send([3], eta=datetime.now(UTC).replace(tzinfo=None))
        target.call("POST", f"/messages/{lease(target)['id']}/ack", {})
        assert without_result.get(timeout=120) is None

        failed = send([4])
        reject(target, lease(target), "no such address")
        with pytest.raises(RuntimeError, match="no such address"):
            failed.get(timeout=120)
        assert bridge.count("skipped") == 1

    [waiting] = target.call("GET", f"/messages?target_service={target.service}&status=pending")["items"]
    assert waiting["metadata"]["id"] == later.id
    times = [datetime.fromisoformat(waiting[field]) for field in ["deliver_at", "expires_at"]]
    assert times == [soon, soon + timedelta(minutes=1)]


def test_a_celery_task_keeps_its_times_on_a_route_without_options(server, broker, start, queue, target):
    soon = datetime.now(UTC).replace(microsecond=0) + timedelta(hours=1)
    keyed = broker.queue()
    routes = to_hub(queue, target), to_hub(keyed, target, ordering_key_header="task")

    with start(server.env, *routes) as bridge, Celery(broker=broker.url) as celery:
        for name in [queue, keyed]:
            celery.send_task("mail.send", queue=name, eta=soon, expires=soon + timedelta(minutes=1))
        until(lambda: (bridge.count("forwarded"), bridge.count("refused")) == (1, 1))

    [waiting] = target.call("GET", f"/messages?target_service={target.service}")["items"]
    times = [datetime.fromisoformat(waiting[field]) for field in ["deliver_at", "expires_at"]]
    assert times == [soon, soon + timedelta(minutes=1)]
    assert waiting["metadata"]["retries"] == 0
    [(_, refused, _)] = broker.take(f"{keyed}.errors")
    assert "recipe for Celery" in refused.headers["hub-error"]


def test_a_celery_worker_runs_a_message_with_its_id_and_expiry_and_returns_the_result(
    hub, broker, recipe, other, tmp_path
):
    worker = program("celery_app", "python:worker", tmp_path, BROKER=broker.url, QUEUE=other.service)

    with recipe(RECIPES, "Celery"), worker:
        message = ended(
            hub, hub.send(other.service, "reports.build", {"month": "may"}, keep_reply=True, ttl_seconds=600)
        )
        assert message["reply"]["body"] == {
            "month": "may",
            "id": message["id"],
            "expires": message["expires_at"],
        }

        assert hub.request(other.service, "reports.build", {"month": "retry"})["month"] == "retry"
        with pytest.raises(ReplyError, match=r"ValueError.*there is no such month"):
            hub.request(other.service, "reports.build", {"month": "never"})


@pytest.mark.extended
def test_kills_of_bridge_hub_and_broker_lose_and_double_no_celery_task(broker, start, queue, tmp_path):
    def send_tasks():
        with Celery(broker=broker.url, broker_transport_options={"confirm_publish": True}) as celery:
            return [celery.send_task("mail.send", queue=queue).id for _ in range(300)]

    with ExitStack() as stack:
        hub = stack.enter_context(node(tmp_path))
        target = pull_service(hub)
        routes = yaml.safe_load(routes_of_manual(RECIPES, "Celery", mail=queue, mailer=target.service))
        route = routes["to_hub"][0] | {"reply": False}
        sent, received = [], []

        for victim in ["bridge", "hub", "broker"]:
            sent += send_tasks()

            # The hub stores the first tasks, but the bridge never hears of that.
            with proxy_to(hub, hangs=rows_in) as proxy, start(proxy.env, route) as bridge:
                until(proxy.unanswered_batches)
                received += until(lambda: drain(target))
                if victim == "hub":
                    kill(hub)
                    hub = stack.enter_context(restarted(hub, tmp_path))
                elif victim == "broker":
                    broker.crash()
                kill(bridge)

            with start(hub.env, route) as bridge:
                until(lambda: bridge.count("forwarded") >= 300 and broker.state(queue).message_count == 0)
                bridge.stop()
            received += drain(target)

    assert sorted(one["metadata"]["id"] for one in received) == sorted(sent)
