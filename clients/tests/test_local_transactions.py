"""The life of a transaction in the service's own database."""

import signal
import sqlite3
from functools import partial

import psycopg
import pytest

from support import effects, ended, pull_service, service, statuses, unique_name, until

VARIANTS = ["python:pull", "node:pull"]
# Go has no held messages, and cannot intercept the statements of a transaction.
also_in_go = pytest.mark.parametrize("variant", [*VARIANTS, "go:pull"])
on_postgres = pytest.mark.parametrize("database", ["postgres"], indirect=True)


@pytest.fixture(params=VARIANTS)
def variant(request):
    return request.param


@pytest.fixture
def start(server, variant, database, tmp_path):
    return partial(service, server, variant, tmp_path, **database[1])


def test_an_outbox_inside_once_joins_its_transaction(server, hub, start, db):
    mail = pull_service(server).service
    with start() as target:
        # As many at a time as the pool has connections.
        for sent in [hub.send(target.name, "nested", mail) for _ in range(3)]:
            message = ended(hub, sent)
            assert (message["status"], message["retry_count"]) == ("delivered", 1)
    assert effects(db) == ["order"] * 3
    assert statuses(hub, mail) == ["pending"] * 3


def test_a_commit_inside_once_waits_for_the_end_of_the_handler(hub, start, db):
    with start() as target:
        for sent in [hub.send(target.name, "own-commit", sql) for sql in ("COMMIT", "/* app */ end;")]:
            message = ended(hub, sent)
            assert (message["status"], message["retry_count"]) == ("delivered", 1)
    assert effects(db) == ["order"] * 2


@on_postgres
@also_in_go
def test_once_does_not_repeat_a_handler_that_has_committed_unnoticed(hub, start, db):
    with start() as target:
        message = ended(hub, hub.send(target.name, "own-commit", "COMMIT; SELECT 1"))
    assert "committed by itself" in message["attempts"][-1]["response"]
    assert effects(db) == ["order"]


def test_a_transaction_that_has_ended_refuses_statements_and_reports_no_commit(hub, start, db):
    insert = "INSERT OR ROLLBACK" if isinstance(db, sqlite3.Connection) else "INSERT"
    rollbacks = ["ROLLBACK"]
    if isinstance(db, psycopg.Connection):
        rollbacks += ["ROLLBACK AND CHAIN", "ROLLBACK; BEGIN"]

    with start() as target:
        for sql in (f"{insert} INTO hub_inbox (message_id) VALUES ('twice'), ('twice')", *rollbacks):
            assert ended(hub, hub.send(target.name, "swallow", sql, max_retries=0))["status"] == "dead_letter"
        assert hub.request(target.name, "straggler", None) == [True, True]
        assert effects(db) == []

        hub.request(target.name, "swallow", "DELETE FROM hub_inbox")
        assert effects(db) == ["after", "before"]


@also_in_go
def test_a_handler_that_has_timed_out_cannot_commit(hub, start, db):
    with start(TIMEOUT="1") as target:
        assert ended(hub, hub.send(target.name, "slow", None, max_retries=0))["status"] == "dead_letter"
        target.expect("left slow")
    assert effects(db) == []


@pytest.mark.extended
@on_postgres
def test_a_consumer_delivers_exactly_what_its_outboxes_have_committed(server, hub, start):
    sender = unique_name()
    targets = {case: pull_service(server).service for case in ("held", "committed", "caught", "manual")}
    for point in ("held", "committed"):
        with start(sender) as target:
            hub.send(sender, "outbox", {"at": point, "target": targets[point]}, max_retries=0)
            assert target.wait(120) == -signal.SIGKILL
        assert statuses(hub, targets[point]) == ["held"] * 2

    with start(sender):
        for case in ("caught", "manual"):
            hub.request(sender, "manual", {"target": targets[case], "fail": case == "caught"}, timeout=120)
        assert statuses(hub, targets["manual"]) == ["pending"]

        expected = [["cancelled"] * 2, ["pending"] * 2, ["cancelled"], ["pending"]]
        until(lambda: [statuses(hub, name) for name in targets.values()] == expected)


@also_in_go
def test_a_saga_step_runs_in_an_sql_ascii_database(server, hub, variant, postgres, tmp_path):
    name = unique_name()
    url = postgres.removesuffix("test") + name
    with psycopg.connect(postgres, autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name} ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0")
    with psycopg.connect(url) as db:
        db.execute("CREATE TABLE effects (name TEXT)")

    with service(server, variant, tmp_path, POSTGRES=url) as target:
        step = {
            "name": "pay",
            "target_service": target.name,
            "action": {"message_type": "step", "content": "é"},
        }
        saga = hub.wait_for_saga(hub.start_saga([step]), timeout=120)
    assert (saga["status"], saga["steps"][0]["reply"]) == ("completed", "é")
