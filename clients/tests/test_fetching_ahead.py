"""Consumers that report results with their receives, and hold messages that they have not started."""

import re
import time
from contextlib import ExitStack

import pytest
from recording_proxy import recording_proxy

from go_project import GO_PROJECT, go
from support import ended, peak_megabytes, program, until

pytestmark = pytest.mark.parametrize("variant", ["python:sync", "python:async", "node", "go"])

ROUND_TRIP_SECONDS = 0.05
LONG_JOB_SECONDS = 600


@pytest.fixture
def proxy(server):
    with recording_proxy(server.url) as proxy:
        yield proxy


@pytest.fixture
def start_worker(server, target, variant, tmp_path):
    with ExitStack() as workers:

        def start(url, concurrency=1, lease=300, name="worker"):
            env = server.env | {"MESSAGE_HUB_URL": url, "SERVICE": target.service}
            env |= {"CONCURRENCY": str(concurrency), "LEASE": str(lease)}
            return workers.enter_context(program(name, variant, tmp_path, **env))

        yield start


def has_results(exchange):
    return bool(exchange.body.get("results"))


def started(worker):
    return re.findall(r"started (\S+)", worker.output())


def send_jobs(target, seconds, **options):
    job = {"target_service": target.service, "message_type": "job", **options}
    return target.send_batch([job | {"content": one} for one in seconds])


def hold_receive_that_asks_ahead(proxy, target, count):
    """Gives a worker with one slot quick messages, until it asks for so many more. Later results are held."""
    proxy.holds = has_results
    for _ in range(100):
        target.send(target.service, "ignore", None)
        receive = proxy.next_held()
        if receive.body.get("ahead", 0) >= count:
            assert receive.body["max"] == 1
            return receive
        time.sleep(ROUND_TRIP_SECONDS)
        receive.pass_on()
    pytest.fail("the consumer does not ask for messages ahead")


def ids_in(response):
    return [message["id"] for message in response["messages"]]


def fetch_ahead_behind_a_long_job(proxy, target, worker):
    """Returns the id of the job that runs, and those of the jobs that wait."""
    receive = hold_receive_that_asks_ahead(proxy, target, 3)
    running, *waiting = send_jobs(target, [LONG_JOB_SECONDS, 0, 0, 0])
    proxy.hold_no_more()
    assert ids_in(receive.pass_on()) == [running, *waiting]
    worker.expect(f"started {running}")
    return running, waiting


def states(target, ids):
    messages = [target.call("GET", f"/messages/{one}") for one in ids]
    return [(message["status"], message["retry_count"]) for message in messages]


def test_results_travel_with_a_receive_and_its_repeat_changes_none(proxy, target, start_worker):
    expected = {
        "echo": ("delivered", 0, "7"),
        "reject": ("dead_letter", 0, "no thanks"),
        "postpone": ("retrying", 1, None),
        "snooze": ("retrying", 0, None),
        "ignore": ("delivered", 0, ""),
    }
    proxy.holds = has_results
    worker = start_worker(proxy.url)

    for message_type, state in expected.items():
        sent = target.send(target.service, message_type, "7", keep_reply=True)
        lost = proxy.next_held()
        assert ([result["id"] for result in lost.body["results"]], lost.body["max"]) == ([sent], 1)
        lost.forward().raise_for_status()
        stored = target.call("GET", f"/messages/{sent}")
        assert (stored["status"], stored["retry_count"], stored.get("reply", {}).get("body")) == state

        lost.respond(None)
        repeat = proxy.next_held()
        assert repeat.body["results"] == lost.body["results"]
        repeat.pass_on()
        assert target.call("GET", f"/messages/{sent}") == stored

    assert {exchange.path for exchange in proxy.exchanges} == {f"/services/{target.service}/receive"}
    assert "HUB-" not in worker.output()


def test_sigterm_returns_the_messages_that_wait_and_they_use_no_retry(proxy, target, start_worker):
    worker = start_worker(proxy.url)
    running, waiting = fetch_ahead_behind_a_long_job(proxy, target, worker)
    worker.terminate()

    assert worker.wait(60) == 0
    assert started(worker) == [running]
    assert states(target, waiting) == [("pending", 0)] * 3


@pytest.mark.extended
def test_a_shutdown_names_the_result_that_the_hub_has_not_taken(proxy, target, start_worker):
    proxy.holds = has_results
    worker = start_worker(proxy.url)
    sent = target.send(target.service, "ignore", None)
    proxy.next_held()
    worker.terminate()

    assert worker.wait(60) == 0
    assert re.search(f"did not take the result.*{sent}", worker.output())


def test_what_waits_behind_a_slow_handler_goes_to_another_consumer(server, proxy, target, start_worker):
    slow = start_worker(proxy.url)
    running, waiting = fetch_ahead_behind_a_long_job(proxy, target, slow)
    other = start_worker(server.url)

    until(lambda: states(target, waiting) == [("delivered", 0)] * 3)
    assert (started(slow), sorted(started(other))) == ([running], sorted(waiting))
    assert states(target, [running]) == [("delivering", 0)]


def test_a_crash_loses_no_message_that_waits_nor_one_without_a_retry(server, proxy, target, start_worker):
    target.update_service(target.service, retry={"base_ms": 100, "cap_ms": 100})
    crashing = start_worker(proxy.url, lease=3)
    receive = hold_receive_that_asks_ahead(proxy, target, 3)
    # With a retry, it would occupy the other consumer.
    [running] = send_jobs(target, [LONG_JOB_SECONDS], max_retries=0)
    waiting = send_jobs(target, [0, 0])
    without_retry = send_jobs(target, [0], max_retries=0)

    # The proxy holds a release, so the messages are still leased at the crash.
    assert ids_in(receive.pass_on()) == [running, *waiting]
    crashing.expect(f"started {running}")
    crashing.kill()
    other = start_worker(server.url)

    for message_id in waiting + without_retry:
        ended(target, message_id)
    assert states(target, waiting + without_retry) == [("delivered", 1), ("delivered", 1), ("delivered", 0)]
    assert (started(crashing), sorted(started(other))) == ([running], sorted(waiting + without_retry))


@pytest.mark.extended
def test_ten_consumers_with_slow_handlers_share_a_backlog_evenly(proxy, target, start_worker):
    workers = [start_worker(proxy.url, concurrency=2) for _ in range(10)]
    until(lambda: sum("hub-consumer-started" in exchange.headers for exchange in proxy.exchanges) >= 10)
    jobs = send_jobs(target, [2] * 100)
    until(lambda: target.call("GET", f"/services/{target.service}/backlog")["delivered_total"] == 100)

    assert sorted(job for worker in workers for job in started(worker)) == sorted(jobs)
    assert {len(started(worker)) for worker in workers} <= set(range(8, 13))
    assert not any(exchange.body.get("ahead") for exchange in proxy.exchanges)


@pytest.mark.extended
def test_a_consumer_of_messages_of_1_mb_stays_under_200_mb(server, target, variant, start_worker):
    name = "worker"
    if variant == "go":
        # The race detector multiplies a program's memory.
        name = "plain-worker"
        go(GO_PROJECT, "build", "-race=false", "-o", f"bin/{name}", "./worker")

    message = {"target_service": target.service, "message_type": "ignore", "content": "x" * 1_000_000}
    for _ in range(75):
        target.send_batch([message] * 4)

    worker = start_worker(server.url, concurrency=10, name=name)
    until(lambda: target.call("GET", f"/services/{target.service}/backlog")["delivered_total"] == 300, 400)
    assert peak_megabytes(worker.pid) < 200
