"""The retry of a handler does not double what it has sent, and loses nothing that it sends anew."""

import json
import uuid

import pytest

from support import ended, http_server, pull_service, push, service, unique_name, until

WAYS = ["send", "publish", "batch", "saga"]
PUSH = ["python:asgi", "node:express", "go:push"]
PULL = ["python:pull-async", "node:pull", "go:pull"]
only_push = pytest.mark.parametrize("worker", PUSH, indirect=True)


@pytest.fixture(scope="module", params=PUSH + PULL)
def worker(request, server, tmp_path_factory):
    with service(server, request.param, tmp_path_factory.mktemp("service")) as process:
        yield process


class Target:
    """A service that subscribes to the topic `NAME.events`, and takes every message."""

    def __init__(self, server):
        self.server = server
        self.hub = server.client(unique_name())
        self._received = {}

    def handle(self, _path, _headers, body):
        message = json.loads(body)
        self._received[message["id"]] = message["message_type"], message["content"]
        return 204

    def received(self):
        self.server.wait_until_idle(120)
        return sorted(self._received.values(), key=str)

    def script(self, calls, *ends):
        calls = [{"way": way, "content": content} for way, content in calls]
        return {"target": self.hub.service, "calls": calls, "ends": ends}


@pytest.fixture
def target(server):
    target = Target(server)
    with http_server(target.handle) as url:
        target.hub.register(url)
        target.hub.create_topic(f"{target.hub.service}.events")
        target.hub.subscribe(f"{target.hub.service}.events")
        yield target


def each_way(content):
    return sorted((way, content) for way in WAYS)


def count_repeats(worker, message_id):
    logged = [line for line in worker.output().splitlines() if "nothing is sent again" in line]
    return sum(message_id in line for line in logged)


def test_equal_calls_of_one_attempt_are_all_sent_and_its_retry_repeats_only_requests(hub, worker, target):
    calls = each_way(7) * 2
    message = ended(hub, hub.send(worker.name, "script", target.script([*calls, ("request", 7)], "retry")))

    assert (message["status"], message["retry_count"]) == ("delivered", 1)
    assert target.received() == sorted([*calls, ("request", 7), ("request", 7)])
    assert count_repeats(worker, message["id"]) == len(calls)


def test_a_handler_sends_anew_after_a_snooze_and_for_another_message(hub, worker, target):
    snoozed = hub.send(worker.name, "script", target.script([("send", 7)], "retry", "snooze", "retry"))
    other = hub.send(worker.name, "script", target.script([("send", 7)]))

    assert (ended(hub, snoozed)["retry_count"], ended(hub, other)["status"]) == (2, "delivered")
    assert target.received() == [("send", 7)] * 3


@only_push
def test_other_values_are_sent_but_the_trace_and_the_order_of_fields_do_not_count(worker, target):
    message_id = str(uuid.uuid4())
    first, reordered, other = {"a": 1, "b": 2}, {"b": 2, "a": 1}, {"a": 1, "b": 3}

    for content in (first, reordered, other):
        traceparent = f"00-{uuid.uuid4().hex}-{uuid.uuid4().hex[:16]}-01"
        script = target.script(each_way(content), "retry")
        assert push(worker, "script", script, id=message_id, traceparent=traceparent).status_code == 409

    assert target.received() == [(way, content) for way in sorted(WAYS) for content in (first, other)]


@only_push
def test_a_task_that_outlasts_its_failed_handler_doubles_nothing(worker, target):
    message_id = str(uuid.uuid4())
    for _ in range(2):
        assert push(worker, "send-after-failure", target.hub.service, id=message_id).status_code == 409

    until(lambda: count_repeats(worker, message_id) == 1)
    assert target.received() == [("send", 7)]


@only_push
def test_a_step_that_comes_again_under_another_id_doubles_nothing(worker, target):
    key = str(uuid.uuid4())
    for _ in range(2):
        script = target.script(each_way(7), "retry")
        assert push(worker, "script", script, idempotency_key=key).status_code == 409

    assert target.received() == each_way(7)


@only_push
def test_a_retry_starts_a_saga_anew_once_if_the_first_is_undone(request, server, hub, worker):
    participant = pull_service(server).service
    script = {"target": participant, "calls": [{"way": "saga", "content": 7}], "ends": ["retry"]}
    message_id = str(uuid.uuid4())

    def running():
        sagas = hub.call("GET", "/sagas?status=running")["items"]
        return [saga["id"] for saga in sagas if saga["target_service"] == participant]

    def attempt():
        assert push(worker, "script", script, id=message_id).status_code == 409
        return running()

    # The other tests wait until the hub is idle.
    request.addfinalizer(lambda: [hub.abort_saga(id=saga) for saga in running()])

    [first] = attempt()
    hub.abort_saga(id=first)
    assert hub.wait_for_saga(first, timeout=120)["status"] == "compensated"

    [second] = attempt()
    assert attempt() == [second]
