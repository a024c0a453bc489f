"""Real deliveries, repeated and forged."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import pytest
from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from standardwebhooks import Webhook

from support import (
    PROJECT,
    SECRET,
    assert_sees_its_schedule,
    http,
    record_delivery,
    run,
    service,
    unique_name,
)


@pytest.fixture(
    scope="module", params=["python:asgi", "python:wsgi", "node:express", "node:fetch", "go:push"]
)
def target(request, server, tmp_path_factory):
    with service(server, request.param, tmp_path_factory.mktemp("service")) as process:
        yield process


def post(target, headers, body):
    return http.post(f"{target.url}/messages", headers=headers, content=body)


def test_a_repeat_gets_the_first_reply_without_a_second_run(server, target):
    delivery = record_delivery(server, "describe", 1)
    first = post(target, *delivery).json()["call"]
    assert post(target, *delivery).json()["call"] == first
    assert post(target, *record_delivery(server, "describe", 1)).json()["call"] == first + 1


def test_a_repeat_is_not_acknowledged_while_the_first_attempt_runs(server, target, tmp_path):
    delivery = record_delivery(server, "job", str(tmp_path / "done"))
    with ThreadPoolExecutor() as pool:
        first = pool.submit(post, target, *delivery)
        target.expect("started")
        repeat = post(target, *delivery)
        (tmp_path / "done").touch()
    assert (first.result().status_code, repeat.status_code) == (204, 409)


@pytest.mark.parametrize(("only_this", "status"), [(False, 429), (True, 423)])
def test_the_status_of_a_delay_says_whether_it_is_for_one_message(server, target, only_this, status):
    response = post(target, *record_delivery(server, "postpone", only_this))
    assert response.status_code == status
    assert response.headers["retry-after"] == "240"


def test_a_hub_with_another_secret_gets_401(server, hub, target):
    stranger = server.client(unique_name())
    stranger.register(target.url)
    assert hub.call("POST", f"/services/{stranger.service}/test")["attempt"]["http_status"] == 401
    assert hub.call("POST", f"/services/{target.name}/test")["status"] == "delivered"


def test_a_changed_unsigned_or_old_delivery_gets_401(server, target):
    headers, body = record_delivery(server, "echo", "genuine")
    then = datetime.now(timezone.utc) - timedelta(minutes=6)
    old = {
        "webhook-timestamp": str(int(then.timestamp())),
        "webhook-signature": Webhook(SECRET).sign(headers["webhook-id"], then, body),
    }
    for forged in [
        (headers, body.replace(b"genuine", b"forged")),
        ({}, body),
        (headers | old, body),
        (headers | {"webhook-signature": "v1"}, b"\xff"),
    ]:
        assert post(target, *forged).status_code == 401
    assert post(target, headers, body).json() == "genuine"


def test_a_body_over_the_limit_gets_413(target):
    assert post(target, {}, b" " * ((4 << 20) + 1)).status_code == 413


def test_a_content_body_gives_the_handler_the_same_message(server, target):
    fields = {"metadata": {"note": '100% "é"\n'}, "ordering_key": "a b+ü", "tenant": "Zoë 100%"}
    headers, body = record_delivery(server, "describe ü", [1], body="content", **fields)
    assert body == b"[1]"
    sender = headers["ce-source"]
    expected = {
        "type": "describe ü",
        "content": [1],
        "sender": sender,
        "topic": f"{sender}.events",
        "attempt": 1,
        **fields,
    }
    seen = post(target, headers, body).json()
    assert {name: seen[name] for name in expected} == expected
    assert seen["publication_id"] == headers["ce-publicationid"]


def test_a_content_body_keeps_the_run_of_its_schedule(server, target):
    hub = server.client(unique_name())
    hub.register(target.url, signing_secret=SECRET, delivery={"body": "content"})
    assert_sees_its_schedule(hub, hub.service)


def test_a_content_body_needs_the_signature_of_its_headers(server, target):
    envelope = json.loads(record_delivery(server, "echo", 1)[1])
    headers, body = record_delivery(server, "echo", envelope, body="content")
    stripped = {name: value for name, value in headers.items() if name.startswith("webhook-")}
    for forged in [headers | {"ce-source": "admin"}, headers | {"ce-orderingkey": "added"}, stripped]:
        assert post(target, forged, body).status_code == 401
    assert post(target, headers, body).json() == envelope


def test_the_cloudevents_sdks_find_the_content_in_data(server):
    headers, body = record_delivery(
        server, "made", {"name": "Ada"}, body="content", metadata={"a": 1}, ordering_key="k"
    )
    expected = [headers["webhook-id"], "made", {"name": "Ada"}, "k"]
    event = from_http_event(HTTPMessage(headers, body))
    assert [
        event.get_id(),
        event.get_type(),
        event.get_data(),
        event.get_extension("orderingkey"),
    ] == expected
    script = """
        const event = require("cloudevents").HTTP.toEvent(JSON.parse(process.argv[1]));
        event.validate();
        JSON.stringify([event.id, event.type, event.data, event.orderingkey]);
    """
    delivery = json.dumps({"headers": headers, "body": body.decode()})
    assert json.loads(run("node", "--print", script, delivery, cwd=PROJECT)) == expected
