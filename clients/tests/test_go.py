"""The code of docs/go.md, and what the shared suite does not ask of the Go module."""

import os
import re
import signal
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import psycopg
import pytest

from go_project import GO_PROJECT
from postgres_server import hash_password_fully
from relays import only_postgres
from support import SECRET, ended, http, program, pull_service, record_delivery, run, service, until

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"


@pytest.fixture
def postgres_env(database):
    db, env = database
    db.execute("CREATE TABLE accounts (name TEXT)")
    return env


def deliver(target, delivery):
    headers, body = delivery
    return http.post(f"{target.url}/messages", headers=headers, content=body).status_code


def test_the_calls_pass_their_tests_against_a_real_hub(server):
    assert "--- PASS" in run(GO_PROJECT / "bin/calls.test", "-test.v", env=os.environ | server.env)


def test_once_and_the_outbox_pass_their_tests_with_real_drivers(server, postgres):
    with psycopg.connect(postgres, autocommit=True) as db:
        hash_password_fully(db)

    env = os.environ | server.env | {"POSTGRES": postgres}
    assert "--- PASS" in run(GO_PROJECT / "bin/database.test", "-test.v", "-test.parallel=4", env=env)


def test_go_creates_the_tables_that_python_does(server, database, tmp_path):
    db, env = database
    if env:
        columns = "table_name, column_name, data_type, is_nullable, column_default, is_identity"
        queries = [
            f"SELECT {columns} FROM information_schema.columns WHERE table_schema = current_schema",
            "SELECT tablename, indexdef FROM pg_indexes WHERE schemaname = current_schema",
        ]
    else:
        queries = ["SELECT tbl_name, sql FROM sqlite_schema"]
    tables = ["hub_inbox", "hub_saga_step", "hub_outgoing"]

    def created_by(variant):
        with service(server, variant, tmp_path, **env):
            rows = {row for query in queries for row in db.execute(query) if row[0] in tables}
        for table in tables:
            db.execute(f"DROP TABLE {table}")
        return rows

    assert created_by("go:push") == created_by("python:asgi")


def test_the_payments_of_the_manual_keep_or_return_the_gold_and_the_charge(server, hub, tmp_path):
    def gold():
        with closing(sqlite3.connect(tmp_path / "payments.db")) as db:
            return db.execute("SELECT gold FROM wallets").fetchone()[0]

    def refunds():
        return re.findall(r"Provider: refund (\w+), with the key refund-\1\n", payments.output())

    def webhook(saga_id, charge, status=200):
        response = http.post(f"http://{address}/webhook", data={"reference": saga_id, "charge": charge})
        assert response.status_code == status

    @contextmanager
    def checkout(outcome):
        with program("checkout", "go", tmp_path, **server.env) as process:
            saga_id = process.expect(r"Started (\S+)\n")[1]
            until(lambda: hub.call("GET", f"/sagas/{saga_id}")["steps"][1]["status"] == "waiting")
            yield saga_id
            process.expect(f"The saga is {outcome}")

    with program("payments", "go", tmp_path, **server.env) as payments:
        address = payments.expect(r"webhooks at (\S+)\n")[1]

        # No relay runs yet, so the hub does not learn of this charge.
        with checkout("compensated timeout") as unsent:
            webhook(unsent, "ch_1")
            webhook(unsent, "second")
            hub.call("POST", f"/sagas/{unsent}/expire", {"step": "card"})
        assert (gold(), refunds()) == (100, ["second", "ch_1"])

        server.relay(tmp_path / "payments.db", sender="payments")
        with checkout("compensated timeout") as late:
            hub.call("POST", f"/sagas/{late}/expire", {"step": "card"})
        webhook(late, "ch_2")
        webhook(late, "ch_3")

        with checkout("completed") as paid:
            webhook(paid, "kept")
        webhook(paid, "kept")
        webhook(paid, "ch_4")
        webhook("order-7", "ch_5", status=400)
        webhook(paid, "", status=400)
        assert (gold(), refunds()) == (70, ["second", "ch_1", "ch_2", "ch_3", "ch_4"])

        too_much = {"message_type": "gold.take", "content": {"customer": "ada", "gold": 71}}
        saga_id = hub.start_saga([{"name": "gold", "target_service": "payments", "action": too_much}])
        assert (hub.wait_for_saga(saga_id, timeout=120)["cause"], gold()) == ("rejected", 70)


def test_the_payments_of_the_manual_return_no_gold_that_was_never_taken(server, hub, tmp_path):
    def message(message_type):
        return {"message_type": message_type, "content": {"customer": "ada", "gold": 30}, "max_retries": 100}

    with (
        program("payments", "go", tmp_path, **server.env) as payments,
        closing(sqlite3.connect(tmp_path / "payments.db", timeout=30, isolation_level=None)) as db,
    ):
        payments.expect("webhooks at")
        db.execute("ALTER TABLE wallets RENAME TO missing")
        step = {"action": message("gold.take"), "compensation": message("gold.return")}
        saga_id = hub.start_saga([{"name": "gold", "target_service": "payments", **step}])
        payments.expect("no such table: wallets")

        # The hub cannot know that the attempts did nothing, so it sends the compensation.
        server.run("services", "pause", "payments")
        hub.abort_saga(id=saga_id)
        until(lambda: hub.call("GET", f"/sagas/{saga_id}")["steps"][0]["status"] == "compensating")
        db.execute("ALTER TABLE missing RENAME TO wallets")
        server.run("services", "resume", "payments")

        assert hub.wait_for_saga(saga_id, timeout=120)["status"] == "compensated"
        assert db.execute("SELECT gold FROM wallets").fetchall() == [(100,)]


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


@pytest.mark.parametrize("variant", ["go:push", "go:pull"])
def test_sends_and_sagas_inherit_the_trace_and_the_correlation_id(server, variant, tmp_path):
    sink = pull_service(server)
    sink.create_topic(f"{sink.service}.events")
    sink.subscribe(f"{sink.service}.events")
    metadata = {"correlation_id": "order é+1%"}
    headers = {"Authorization": f"Bearer {server.token}", "traceparent": f"00-{TRACE_ID}-00f067aa0ba902b7-01"}

    forwarded = {}

    def receive():
        poll = {"wait_seconds": 1, "lease_seconds": 300}
        for message in sink.call("POST", f"/services/{sink.service}/receive", poll)["messages"]:
            forwarded[message["message_type"]] = message
            sink.call("POST", f"/messages/{message['id']}/ack", {"reply": 1})
        return forwarded.keys() == {"send", "publish", "request", "batch", "saga", "table", "table-saga"}

    with service(server, variant, tmp_path) as target:
        server.client("tester").request(target.name, "echo", None, timeout=120)
        server.relay(tmp_path / "service.db")
        body = {
            "target_service": target.name,
            "message_type": "forward",
            "content": {"target": sink.service},
            "metadata": metadata,
        }
        http.post(f"{server.url}/api/v1/messages", json=body, headers=headers).raise_for_status()
        until(receive)

    for message in forwarded.values():
        assert message["metadata"] == metadata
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
