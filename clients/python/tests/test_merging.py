"""Which sends share a request, and what each of them learns."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from message_hub import AsyncHub, NotAcceptedError, UnknownOutcomeError, _merging
from message_hub._calls import Call
from message_hub._config import Config
from message_hub._failover import Failover
from message_hub._mergers import AsyncMerger, Merger
from message_hub._merging import Batch, Entry, QueueFullError, SendQueue, destination, is_mergeable
from message_hub._wire import NoResponseError, NotSentError, Request, Response


def send(name, *, node="http://a", token="t", timeout=60, body=None, **headers):
    headers |= {"Authorization": token, "Idempotency-Key": str(name)}
    return Request("POST", node, "/messages", headers, body or json.dumps(name).encode(), timeout)


TO = destination(send(0))


def queue_of(*requests):
    queue, entries = SendQueue(), [Entry(request, index, 0) for index, request in enumerate(requests)]
    for entry in entries:
        queue.add(entry)
    return queue, entries


def taken(queue, to=TO):
    batch = queue.take(to, 0)
    return [entry.waiter for entry in batch.entries] if batch else []


def outcomes(whole, count=2):
    batch = Batch([Entry(send(number), number, 0) for number in range(count)], 0)
    return [outcome for _, outcome in batch.outcomes(whole)]


def test_a_merged_request_has_the_bytes_and_the_context_of_each_send():
    inherited = {"traceparent": "00-1", "tracestate": "a=1", "Hub-Correlation-Id": "gr%C3%B6%C3%9Fer%25"}
    queue, _ = queue_of(send("a%20b", body=b'{"n": 1.0}', **inherited), send("c"))
    request = queue.take(TO, 0).request()

    assert (request.path, request.headers) == ("/messages/batch?independent=true", {"Authorization": "t"})
    assert request.body.startswith(b'{"messages":[{"n": 1.0},"c"]')
    assert json.loads(request.body)["contexts"] == [
        {"idempotency_key": "a%20b", "traceparent": "00-1", "tracestate": "a=1", "correlation_id": "größer%"},
        {"idempotency_key": "c"},
    ]


def test_a_send_that_is_by_itself_in_the_queue_stays_as_it_is():
    queue, _ = queue_of(send("a"))
    assert queue.take(TO, 10).request() == send("a", timeout=50)
    assert outcomes(Response(403), count=1) == [Response(403)]


def test_only_sends_for_one_node_with_one_token_merge_and_wait_for_each_other():
    others = [send(1, node="http://b"), send(2, token="other")]
    queue, _ = queue_of(send(0), *others, send(3))

    assert [queue.begin(TO) for _ in range(5)] == [True] * 4 + [False]
    assert all(queue.begin(destination(other)) for other in others)
    assert taken(queue) == [0, 3]


def test_a_request_has_at_most_500_messages_and_512_kib():
    queue, _ = queue_of(*map(send, range(501)))
    assert all(queue.begin(TO) for _ in range(4))
    assert [taken(queue), taken(queue), taken(queue)] == [list(range(500)), [500], []]

    large = send(0, body=b"1" * (128 << 10))
    assert taken(queue_of(*[large] * 4)[0]) == [0, 1, 2]
    assert is_mergeable(large)
    assert not is_mergeable(large._replace(body=large.body + b"1"))


@pytest.mark.parametrize(
    ("count", "in_flight", "first"), [(32, 1, 32), (33, 3, 17), (33, 4, 33), (1200, 1, 500)]
)
def test_a_long_queue_leaves_half_to_another_request_if_one_may_begin(count, in_flight, first):
    queue, _ = queue_of(*map(send, range(count)))
    assert all(queue.begin(TO) for _ in range(in_flight))
    assert taken(queue) == list(range(first))


@pytest.mark.parametrize(("limit", "value"), [("MAX_QUEUED", 2), ("MAX_QUEUED_BYTES", 60)])
def test_a_full_queue_refuses_sends_until_it_has_room(monkeypatch, limit, value):
    monkeypatch.setattr(_merging, limit, value)
    queue, entries = queue_of(send(0), send(1))
    with pytest.raises(QueueFullError):
        queue.add(Entry(send(2), 2, 0))

    queue.withdraw(entries[0])
    queue.add(Entry(send(2), 2, 0))
    assert taken(queue) == [1, 2]


@pytest.mark.parametrize(
    ("earlier", "expected"), [(NotSentError, NotAcceptedError), (NoResponseError, UnknownOutcomeError)]
)
def test_a_full_queue_fails_a_call_at_once(earlier, expected):
    failover = Failover(Config.load("a,b", "token", 600, None), Call("POST", "/messages"))
    failover.on_error(earlier("failed"))
    with pytest.raises(expected, match="the queue is full"):
        failover.on_error(QueueFullError("the queue is full"))


def test_a_send_that_times_out_was_not_sent_only_while_it_was_queued():
    queue, [queued, early, last] = queue_of(send(0, timeout=1), send(1, timeout=1), send(2, timeout=9))
    assert type(queue.expire(queued)) is NotSentError

    assert queue.take(TO, 0).request().timeout == 9
    assert type(queue.expire(early)) is NoResponseError
    assert queue.expire(last) is None


def test_each_send_gets_its_own_result():
    results = [{"id": "a"}, {"id": "b", "replayed": True}, {"code": "HUB-1003", "status": 422}]
    assert outcomes(Response(200, {"results": results}), count=3) == [
        Response(202, results[0]),
        Response(202, results[1], is_repeat=True),
        Response(422, results[2]),
    ]


def test_only_a_final_refusal_of_the_request_makes_each_send_go_alone():
    assert outcomes(Response(413)) == [None, None]
    for whole in (Response(429), Response(502), NotSentError("refused")):
        assert outcomes(whole) == [whole, whole]


@pytest.mark.parametrize("body", [None, {"results": [{"id": "a"}]}, {"results": [{"id": "a"}, {}]}])
def test_results_that_do_not_match_leave_the_outcome_unknown(body):
    assert [type(outcome) for outcome in outcomes(Response(200, body))] == [NoResponseError] * 2


def accept(request):
    sent = json.loads(request.body)
    if request.path == "/messages":
        return Response(202, {"id": sent})
    return Response(200, {"results": [{"id": one} for one in sent["messages"]]})


@pytest.mark.parametrize("refuses_batches", [False, True])
def test_threads_share_the_request_after_four_that_hang(refuses_batches, monkeypatch):
    requests, queued, may_respond = SimpleQueue(), threading.Semaphore(0), threading.Semaphore(0)

    def exchange(request):
        requests.put(json.loads(request.body))
        if request.body in (b"0", b"1", b"2", b"3"):
            assert may_respond.acquire(timeout=60)
        return Response(413) if refuses_batches and "batch" in request.path else accept(request)

    add = SendQueue.add
    monkeypatch.setattr(SendQueue, "add", lambda *arguments: (add(*arguments), queued.release()))
    merger = Merger(exchange)

    with ThreadPoolExecutor(7) as threads:
        calls = [threads.submit(merger.exchange, send(number)) for number in range(4)]
        assert {requests.get(timeout=60) for _ in calls} == {0, 1, 2, 3}
        for number in (4, 5):
            calls.append(threads.submit(merger.exchange, send(number)))
            assert queued.acquire(timeout=60)
        with pytest.raises(NotSentError):
            merger.exchange(send(6, timeout=0.01))

        may_respond.release()
        assert requests.get(timeout=60)["messages"] == [4, 5]
        may_respond.release(3)
        assert [call.result().body["id"] for call in calls] == [0, 1, 2, 3, 4, 5]

    assert requests.qsize() == (2 if refuses_batches else 0)


@pytest.mark.asyncio
async def test_a_task_that_is_cancelled_or_times_out_disturbs_no_neighbour():
    requests, may_respond = asyncio.Queue(), asyncio.Event()

    async def exchange(request):
        requests.put_nowait(json.loads(request.body))
        await may_respond.wait()
        return accept(request)

    merger = AsyncMerger(exchange)
    sends = [send(0), send(1), send(2), send(3, timeout=0.01), send(4)]
    alone, first, queued, hurried, last = (asyncio.create_task(merger.exchange(one)) for one in sends)
    asyncio.get_running_loop().call_soon(queued.cancel)

    assert await requests.get() == 0
    assert (await requests.get())["messages"] == [1, 3, 4]
    first.cancel()
    with pytest.raises(NoResponseError) as failure:
        await hurried
    may_respond.set()

    assert failure.type is NoResponseError
    assert [(await one).body["id"] for one in (alone, last)] == [0, 4]


@pytest.mark.asyncio
async def test_a_merged_send_is_a_repeat_of_a_lone_one_and_outlasts_a_refused_neighbour(hub_server):
    async with AsyncHub("shop") as hub:
        await hub.register(delivery={"mode": "pull"})
        lone = await hub.send("shop", "t", 1, idempotency_key="Größe 7")
        first, repeat, refused, last = await asyncio.gather(
            hub.send("shop", "t", 0),
            hub.send("shop", "t", 1, idempotency_key="Größe 7"),
            hub.send("nobody", "t", 2),
            hub.send("shop", "t", 3),
            return_exceptions=True,
        )
        stored = {message["id"] for message in (await hub.call("GET", "/messages"))["items"]}

    assert (repeat, type(refused), stored) == (lone, NotAcceptedError, {first, lone, last})
