"""Sends that share a request behave as if each had gone alone."""

import uuid
from contextlib import contextmanager

import httpx
import pytest
from recording_proxy import recording_proxy

from relays import contents, drain, node
from support import ended, http, program, pull_service, unique_name, until

VARIANTS = ["python:sync", "python:async", "node", "go"]
REQUESTS_IN_FLIGHT = 4
ALONE = "/messages"
MERGED = "/messages/batch?independent=true"


class Caller:
    """Has the program `caller` send through a proxy, with a client of its own."""

    def __init__(self, server, process, proxy):
        self.server, self.process, self.proxy = server, process, proxy
        self.client = {"url": proxy.url, "timeout": 120}
        self.blockers = []

    def start(self, call, command="call", headers=None, **fields):
        """Returns a handle for `outcome`. The call is made by a handler, whose message has the `fields`."""
        message = {"target_service": self.process.hub.service, "message_type": command, "max_retries": 0}
        message |= {"content": self.client | call, "keep_reply": True, **fields}
        headers = {"Authorization": f"Bearer {self.server.token}", **(headers or {})}
        sent = http.post(f"{self.server.url}/api/v1/messages", json=message, headers=headers)
        return sent.raise_for_status().json()["id"]

    def outcome(self, started):
        return ended(self.process.hub, started)["reply"]["body"]

    def ids(self, started):
        return [self.outcome(one)["id"] for one in started]

    def call_alone(self, call):
        outcome = self.outcome(self.start(call))
        assert self.proxy.exchanges[-1].path == ALONE
        return outcome

    def cancel(self):
        assert ended(self.process.hub, self.start({}, "cancel"))["status"] == "delivered"

    def block(self):
        """Starts as many requests as may be in flight, and holds them, so that further calls queue."""
        self.proxy.hold_all()
        for _ in range(REQUESTS_IN_FLIGHT):
            started = self.start({"target": "nobody", "content": "blocker"})
            self.blockers.append((started, self.proxy.next_held()))

    def queue(self, calls, **options):
        attempts = self.process.output().count("attempt\n") + len(calls)
        started = [self.start(call, **options) for call in calls]
        until(lambda: self.process.output().count("attempt\n") >= attempts)
        return started

    def unblock(self, expected):
        """Ends one request. Returns the next one, which is held, and must carry the expected contents."""
        self.blockers.pop()[1].pass_on()
        merged = self.proxy.next_held()
        self.proxy.hold_no_more()
        assert merged.path == MERGED
        assert sorted(carried(merged)) == sorted(expected)
        return merged

    def merge(self, calls):
        self.block()
        started = self.queue(calls)
        return started, self.unblock([call["content"] for call in calls])

    def end_blockers(self):
        while self.blockers:
            started, request = self.blockers.pop()
            request.pass_on()
            self.outcome(started)

    def times_sent(self, content):
        return sum(carried(exchange).count(content) for exchange in self.proxy.exchanges)


def carried(exchange):
    return [message["content"] for message in exchange.body.get("messages", [exchange.body])]


def results_by_content(merged, response):
    return dict(zip(carried(merged), response["results"], strict=True))


def calls_to(target, names, **options):
    return [{"target": target.service, "content": name, **options} for name in names]


def assert_stored_once(names, ids, *targets):
    stored = [(message["content"], message["id"]) for target in targets for message in drain(target)]
    assert sorted(stored) == list(zip(names, ids, strict=True))


@pytest.fixture(scope="module", params=VARIANTS)
def process(request, server, tmp_path_factory):
    hub = pull_service(server)
    folder = tmp_path_factory.mktemp("caller")
    with program("caller", request.param, folder, SERVICE=hub.service, **server.env) as process:
        process.hub, process.is_python = hub, request.param.startswith("python")
        process.expect("ready")
        yield process


@pytest.fixture(scope="module")
def limited_node(tmp_path_factory):
    with node(tmp_path_factory.mktemp("node"), "limits.target_per_second=4") as limited:
        yield limited


@contextmanager
def caller_to(hub_url, server, process):
    with recording_proxy(hub_url) as proxy:
        caller = Caller(server, process, proxy)
        yield caller
        # Their retries would count as attempts of the next test.
        caller.end_blockers()


@pytest.fixture
def caller(server, process):
    with caller_to(server.url, server, process) as caller:
        yield caller


@pytest.mark.parametrize("options", [{}, {"ordering_key": "k"}], ids=["no key", "ordering key"])
def test_a_refused_send_fails_as_it_would_alone_and_its_neighbours_succeed(caller, target, options):
    topic = f"{target.service}.events"
    target.create_topic(topic)
    target.subscribe(topic)
    wrong = {"target": unique_name(), "content": "wrong", **options}
    refusal = caller.call_alone(wrong)
    assert (refusal["error"], refusal["code"]) == ("not accepted", "HUB-1202")

    published = {"topic": topic, "content": "b", **options}
    [first, refused, last], merged = caller.merge([*calls_to(target, "a", **options), wrong, published])
    results = results_by_content(merged, merged.pass_on())

    assert caller.outcome(refused) == refusal
    assert caller.ids([first, last]) == [results["a"]["id"], results["b"]["id"]]
    assert [caller.times_sent(content) for content in "ab"] == [1, 1]
    until(lambda: target.call("GET", f"/services/{target.service}/backlog")["depth"] == 2)
    assert sorted(contents(target)) == ["a", "b"]


def test_only_the_sends_above_a_rate_limit_wait_and_are_repeated(server, process, limited_node):
    busy, quiet = pull_service(limited_node), pull_service(limited_node)
    with busy, quiet, caller_to(limited_node.url, server, process) as caller:
        started, merged = caller.merge(calls_to(busy, "abcdef") + calls_to(quiet, "q"))
        results = results_by_content(merged, merged.pass_on())
        limited = {content for content, result in results.items() if result.get("code") == "HUB-1210"}
        assert set() < limited < set("abcdef")

        assert_stored_once("abcdefq", caller.ids(started), busy, quiet)
        assert {content for content in results if caller.times_sent(content) > 1} == limited


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(None, id="cut connection"),
        pytest.param(502, id="bad gateway", marks=pytest.mark.extended),
        pytest.param(httpx.Response(200, json={"results": []}), id="no results", marks=pytest.mark.extended),
    ],
)
def test_a_merged_request_whose_response_is_lost_stores_each_message_once(caller, target, response):
    started, merged = caller.merge(calls_to(target, "abc"))
    results = results_by_content(merged, merged.forward().json())
    merged.respond(response)

    assert caller.ids(started) == [results[content]["id"] for content in "abc"]
    assert_stored_once("abc", caller.ids(started), target)


def test_a_key_that_needs_encoding_is_a_repeat_whether_it_goes_merged_or_alone(caller, target):
    key = "order-7/é 100% 日本"
    first_alone, first_merged = (
        {"target": target.service, "content": name, "idempotency_key": f"{key} {name} {target.service}"}
        for name in "ab"
    )
    a = caller.call_alone(first_alone)["id"]
    started, merged = caller.merge([first_alone, first_merged])
    merged.pass_on()
    repeat, b = caller.ids(started)

    assert (repeat, caller.call_alone(first_merged)["id"]) == (a, b)
    assert_stored_once("ab", [a, b], target)


def test_each_merged_message_inherits_its_own_trace_correlation_id_and_tenant(caller, target):
    expected = {name: (uuid.uuid4().hex, f"shop={name}", f"order é%20{name}", f"Zoë {name}") for name in "ab"}
    caller.block()
    started = []
    for name, (trace_id, state, correlation_id, tenant) in expected.items():
        headers = {"traceparent": f"00-{trace_id}-{'1' * 16}-01", "tracestate": state}
        fields = {"metadata": {"correlation_id": correlation_id}, "tenant": tenant}
        started += caller.queue(calls_to(target, name), headers=headers, **fields)
    started += caller.queue(calls_to(target, "c"))
    caller.unblock("abc").pass_on()
    caller.ids(started)

    arrived = {
        message["content"]: (
            message.get("traceparent", "")[3:35],
            message.get("tracestate"),
            message["metadata"].get("correlation_id"),
            message.get("tenant"),
        )
        for message in drain(target)
    }
    trace_id, *rest = arrived.pop("c")
    assert arrived == expected
    assert rest == [None] * 3
    assert trace_id not in [one[0] for one in expected.values()]


def test_if_a_proxy_refuses_a_merged_request_then_each_send_goes_alone(caller, target):
    [first, disliked, last], merged = caller.merge(calls_to(target, "axb"))
    caller.proxy.hold_all()
    merged.respond(403)
    for _ in range(3):
        alone = caller.proxy.next_held()
        assert alone.path == ALONE
        alone.respond(403 if carried(alone) == ["x"] else alone.forward())

    assert caller.outcome(disliked)["error"] == "not accepted"
    assert_stored_once("ab", caller.ids([first, last]), target)


def test_a_request_that_hangs_does_not_stall_later_sends(caller, target):
    started, hanging = caller.merge(calls_to(target, "ab"))
    caller.end_blockers()

    later = [caller.start(call) for call in calls_to(target, "cdefgh")]
    assert_stored_once("cdefgh", caller.ids(later), target)
    hanging.pass_on()
    assert_stored_once("ab", caller.ids(started), target)


def test_sends_in_flight_and_in_the_queue_leave_a_node_that_hangs(server, caller, target):
    caller.client = {"url": f"{caller.proxy.url},{server.url}", "timeout": 10}
    started, merged = caller.merge(calls_to(target, "ab"))
    caller.proxy.hold_all()
    started += caller.queue(calls_to(target, "cd"))
    merged.forward().raise_for_status()

    assert_stored_once("abcd", caller.ids(started), target)


def test_a_send_that_is_cancelled_in_the_queue_is_not_sent(caller, target):
    caller.block()
    [cancelled] = caller.queue(calls_to(target, "x", cancellable=True))
    neighbours = caller.queue(calls_to(target, "ab"))
    caller.cancel()
    assert caller.outcome(cancelled)["error"] == ("cancelled" if caller.process.is_python else "not accepted")

    caller.unblock("ab").pass_on()
    assert_stored_once("ab", caller.ids(neighbours), target)


def test_a_send_that_is_cancelled_in_flight_leaves_the_request_to_its_neighbours(caller, target):
    caller.block()
    [cancelled] = caller.queue(calls_to(target, "x", cancellable=True))
    neighbours = caller.queue(calls_to(target, "ab"))
    merged = caller.unblock("xab")
    caller.cancel()
    expected = "cancelled" if caller.process.is_python else "unknown outcome"
    assert caller.outcome(cancelled)["error"] == expected

    results = results_by_content(merged, merged.pass_on())
    assert caller.ids(neighbours) == [results[content]["id"] for content in "ab"]
    assert [caller.times_sent(content) for content in "xab"] == [1, 1, 1]


@pytest.mark.parametrize("process", VARIANTS[:2], indirect=True)
def test_a_forked_child_neither_waits_for_its_parents_requests_nor_sends_its_queue(caller, target):
    caller.block()
    started = caller.queue(calls_to(target, "ab"))
    child = caller.start({"target": target.service, "content": "child"}, "call-in-child")
    request = caller.proxy.next_held()
    assert carried(request) == ["child"]
    request.pass_on()
    assert caller.outcome(child) == {"exit_code": 0}
    assert contents(target) == ["child"]

    caller.unblock("ab").pass_on()
    assert_stored_once("ab", caller.ids(started), target)
