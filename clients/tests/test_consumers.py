"""Long jobs of consumers that run, stop and die."""

import signal
import time

import pytest

from support import SECRET, ended, program, service, unique_name, until

pytestmark = pytest.mark.parametrize("variant", ["python:pull", "python:pull-async", "node:pull", "go:pull"])


def test_a_job_outlasts_its_lease_and_survives_the_death_of_its_consumer(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path, lease=9) as first:
        path = f"/messages/{hub.send(first.name, 'job', 'done')}"
        first.expect("started done")
        running = hub.call("GET", f"{path}?wait=11")
        assert (running["status"], running["retry_count"]) == ("delivering", 0)
        first.kill()
        assert first.wait() == -signal.SIGKILL
    (tmp_path / "done").touch()
    with service(server, variant, tmp_path, first.name) as second:
        second.expect("started done")
        assert hub.call("GET", f"{path}?wait=25")["status"] == "delivered"


def test_sigterm_finishes_short_jobs_and_returns_long_ones(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path, lease=300) as consumer:
        short, long = (hub.send(consumer.name, "job", name) for name in ["short", "long"])
        consumer.expect("started short")
        consumer.expect("started long")
        consumer.terminate()
        assert hub.call("GET", f"/messages/{short}?wait=1")["status"] == "delivering"
        # As `npm start` does, when the signal went to its process group.
        consumer.terminate()
        (tmp_path / "short").touch()
        assert consumer.wait(60) == 0
    assert hub.call("GET", f"/messages/{short}")["status"] == "delivered"
    returned = hub.call("POST", f"/services/{consumer.name}/receive", {"wait_seconds": 20})["messages"]
    assert [message["id"] for message in returned] == [long]


def test_a_consumer_leases_only_as_many_messages_as_it_runs(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path) as consumer:
        for _ in range(20):
            hub.send(consumer.name, "job", "done")
        until(lambda: consumer.output().count("started") >= 3)
        backlog = f"/services/{consumer.name}/backlog"
        assert hub.call("GET", backlog)["in_flight"] == 3
        (tmp_path / "done").touch()
        until(lambda: hub.call("GET", backlog)["delivered_total"] == 20)
        assert consumer.output().count("started") == 20


def test_a_message_that_arrives_after_sigterm_is_not_begun_and_uses_no_retry(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path) as consumer:
        hub.request(consumer.name, "echo", 1, timeout=120)
        consumer.terminate()
        time.sleep(1)
        sent = hub.send(consumer.name, "job", "late", max_retries=0)
        assert consumer.wait(60) == 0
        assert "started" not in consumer.output()
    [returned] = hub.call("POST", f"/services/{consumer.name}/receive", {"wait_seconds": 20})["messages"]
    assert returned["id"] == sent


def test_a_consumer_adopts_the_new_lease_of_its_running_job(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path, lease=6) as consumer:
        sent = hub.send(consumer.name, "job", "done", max_retries=1)
        consumer.expect("started done")
        hub.call("POST", f"/messages/{sent}/nack", {"attempt": 1, "delay_seconds": 0})

        running = hub.call("GET", f"/messages/{sent}?wait=8")
        assert (running["status"], running["retry_count"]) == ("delivering", 1)
        (tmp_path / "done").touch()
        assert ended(hub, sent)["status"] == "delivered"
        assert consumer.output().count("started") == 1


def test_a_handler_learns_that_its_lease_is_lost(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path, lease=6) as consumer:
        sent = hub.send(consumer.name, "job", "never")
        consumer.expect("started never")
        hub.call("POST", f"/messages/{sent}/nack", {"attempt": 1, "reject": True})
        consumer.expect("left never")
        consumer.expect("is not done: the lease is lost")


def test_the_start_of_a_consumer_ends_the_backoff_of_a_failed_message(server, variant, tmp_path):
    hub = server.client(unique_name())
    hub.register(delivery={"mode": "pull"}, retry={"base_ms": 3_600_000, "cap_ms": 3_600_000})
    sent = hub.send(hub.service, "echo", None)
    hub.call("POST", f"/services/{hub.service}/receive", {"wait_seconds": 20})
    hub.call("POST", f"/messages/{sent}/nack", {"attempt": 1})
    assert hub.call("GET", f"/messages/{sent}")["status"] == "retrying"

    # Not `service`, whose registration could end the backoff, too.
    with program("service", variant, tmp_path, SERVICE=hub.service, SECRETS=SECRET, LEASE="60", **server.env):
        assert ended(hub, sent)["status"] == "delivered"
