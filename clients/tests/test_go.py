"""The code of docs/go.md, and what the shared suite does not ask of the Go module."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from go_project import GO_PROJECT, create_tables
from relays import only_postgres
from support import SECRET, ended, http, program, pull_service, record_delivery, run, service, until

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"


@pytest.fixture
def postgres_env(server, database):
    db, env = database
    create_tables(server, db, env["POSTGRES"])
    db.execute("CREATE TABLE accounts (name TEXT)")
    return env


def deliver(target, delivery):
    headers, body = delivery
    return http.post(f"{target.url}/messages", headers=headers, content=body).status_code


def test_the_calls_pass_their_tests_against_a_real_hub(server):
    assert "--- PASS" in run(GO_PROJECT / "bin/calls.test", "-test.v", env=os.environ | server.env)


def test_the_greeter_of_the_manual_serves_its_sender_and_a_topic(server, hub, tmp_path):
    with program("greeter", "go", tmp_path, **server.env) as greeter:
        greeter.expect("Go is ready")
        with program("send", "go", tmp_path, **server.env) as sender:
            sender.expect("Hello, Zoë")
            assert ended(hub, sender.expect(r"Sent (\S+)")[1])["status"] == "delivered"

        hub.create_topic("characters")
        server.run("topics", "subscribe", "characters", "greeter")
        hub.publish("characters", "greet", {"name": "Bo"})
        greeter.expect("Greeting Bo")

        greeter.terminate()
        assert greeter.wait(60) == 0


@only_postgres
def test_two_replicas_with_the_same_message_open_one_account(server, db, postgres_env, tmp_path):
    delivery = record_delivery(server, "open", "Zoë")
    env = postgres_env | {"PGAPPNAME": "replica"}

    def waiting_replicas():
        db.execute("SELECT pg_stat_clear_snapshot()")
        sql = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'replica' AND wait_event_type = 'Lock'"
        return len(db.execute(sql).fetchall())

    with (
        service(server, "go:push", tmp_path, **env) as one,
        service(server, "go:push", tmp_path, **env) as other,
        ThreadPoolExecutor() as pool,
    ):
        with db.transaction():
            db.execute("LOCK accounts")
            responses = [pool.submit(deliver, replica, delivery) for replica in (one, other)]
            until(lambda: waiting_replicas() == 2)
        assert [response.result() for response in responses] == [204, 204]
    assert db.execute("SELECT name FROM accounts").fetchall() == [("Zoë",)]

    with program("mail", "go", tmp_path, MAIL_SECRET=SECRET, **server.env) as mail:
        mail.expect("Listening")
        assert len(db.execute("SELECT id FROM hub_outgoing").fetchall()) == 1
        server.relay(env["POSTGRES"])
        mail.expect("Welcome, Zoë")


@only_postgres
def test_a_failed_transaction_does_not_count_as_handled(server, db, postgres_env, tmp_path):
    delivery = record_delivery(server, "open", "Ada")
    with service(server, "go:push", tmp_path, **postgres_env) as target:
        db.execute("ALTER TABLE hub_outgoing RENAME TO missing")
        assert deliver(target, delivery) == 500
        assert db.execute("SELECT name FROM accounts").fetchall() == []

        db.execute("ALTER TABLE missing RENAME TO hub_outgoing")
        assert deliver(target, delivery) == 204
        assert db.execute("SELECT name FROM accounts").fetchall() == [("Ada",)]


@only_postgres
@pytest.mark.parametrize("variant", ["go:push", "go:pull"])
def test_sends_inherit_the_trace_correlation_id_and_tenant(server, variant, postgres_env, tmp_path):
    sink = pull_service(server)
    topic = f"{sink.service}.events"
    sink.create_topic(topic)
    sink.subscribe(topic)
    server.relay(postgres_env["POSTGRES"])
    metadata = {"correlation_id": "order é+1%"}
    headers = {"Authorization": f"Bearer {server.token}", "traceparent": f"00-{TRACE_ID}-00f067aa0ba902b7-01"}

    def receive():
        poll = {"wait_seconds": 20, "lease_seconds": 300}
        return sink.call("POST", f"/services/{sink.service}/receive", poll)["messages"]

    with service(server, variant, tmp_path, **postgres_env) as target:
        body = {
            "target_service": target.name,
            "message_type": "forward",
            "content": topic,
            "metadata": metadata,
            "tenant": "Zoë",
        }
        http.post(f"{server.url}/api/v1/messages", json=body, headers=headers).raise_for_status()
        forwarded = until(receive) + until(receive)

    assert {message["message_type"] for message in forwarded} == {"direct", "outgoing"}
    for message in forwarded:
        assert message["metadata"] == metadata
        assert message["tenant"] == "Zoë"
        assert TRACE_ID in message["traceparent"]


@pytest.mark.parametrize("replayed", [False, True])
def test_a_job_that_cannot_notice_the_loss_of_its_last_lease_is_delivered(server, hub, tmp_path, replayed):
    with service(server, "go:pull", tmp_path, lease=6) as consumer:
        sent = hub.send(consumer.name, "detached-job", "done", max_retries=0)
        path = f"/messages/{sent}"
        consumer.expect("started done")
        consumer.send_signal(signal.SIGSTOP)
        try:
            assert ended(hub, sent)["status"] == "dead_letter"
        finally:
            consumer.send_signal(signal.SIGCONT)
        until(lambda: consumer.output().count("HUB-1203") >= 2)

        if replayed:
            hub.call("POST", f"/dead-letters/{sent}/replay")
            assert hub.call("GET", f"{path}?wait=8")["status"] == "delivering"
        (tmp_path / "done").touch()
        until(lambda: hub.call("GET", path)["status"] == "delivered")
        assert consumer.output().count("started") == 1
