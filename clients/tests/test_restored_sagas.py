"""A restored hub sends a saga's messages under new ids, but with the same idempotency keys."""

import uuid
from contextlib import closing
from sqlite3 import connect

import pytest

from support import SECRET, effects, push, service, until


@pytest.fixture(scope="module", params=["python:asgi", "python:wsgi", "node:express", "go:push"])
def replicas(request, server, tmp_path_factory):
    """Two of them, and their database."""
    folder = tmp_path_factory.mktemp("service")
    with closing(connect(folder / "service.db", timeout=30, isolation_level=None)) as db:
        db.execute("CREATE TABLE effects (name TEXT)")
        with service(server, request.param, folder) as one, service(server, request.param, folder) as other:
            yield one, other, db


@pytest.fixture(autouse=True)
def clear_effects(replicas):
    replicas[2].execute("DELETE FROM effects")


def new_id():
    return str(uuid.uuid4())


def step(saga_id, phase, **fields):
    saga = {"id": saga_id, "step": "pay", "phase": phase, "replies": {}, **fields}
    return {"saga": saga, "idempotency_key": str(uuid.uuid5(uuid.UUID(saga_id), phase))}


def test_a_plain_handler_runs_once_for_a_key(replicas):
    action = step(new_id(), "action")
    first, repeat, other = (
        push(replicas[0], "describe", None, **fields).json()
        for fields in (action, action, step(new_id(), "action"))
    )

    assert repeat == first
    assert other["call"] == first["call"] + 1


def test_once_handles_an_end_message_once_at_any_replica(replicas):
    one, other, db = replicas
    key = new_id()

    replies = [push(replica, "once", "end", idempotency_key=key).json() for replica in (one, other)]

    assert replies == [one.pid, one.pid]
    assert effects(db) == ["once"]


@pytest.mark.parametrize("delivery", [{}, {"body": "content", "idempotency_key": "quoted"}])
def test_once_records_the_key_with_which_the_hub_pushes_an_end_message(server, replicas, delivery):
    one, _, db = replicas
    hub = server.client(one.name)
    hub.register(one.url, signing_secret=SECRET, delivery=delivery)
    db.execute("DELETE FROM hub_inbox")

    steps = [{"name": "a", "target_service": one.name, "action": {"message_type": "ignore", "content": 1}}]
    saga = hub.wait_for_saga(hub.start_saga(steps, on_end={"message_type": "once"}), timeout=120)
    until(lambda: effects(db))

    rows = {name for (name,) in db.execute("SELECT message_id FROM hub_inbox")}
    [key] = rows - {saga["end_message_id"]}
    assert str(uuid.UUID(key)) == key


def test_once_reads_and_writes_the_row_that_version_0_6_has_for_an_id(replicas):
    one, _, db = replicas
    old, new = new_id(), new_id()
    db.execute("INSERT INTO hub_inbox (message_id, reply) VALUES (?, '7')", [old])

    assert push(one, "once", "end", id=old, idempotency_key=new_id()).json() == 7
    assert effects(db) == []

    push(one, "once", "end", id=new, idempotency_key=new_id())
    assert db.execute("SELECT reply FROM hub_inbox WHERE message_id = ?", [new]).fetchone() == (str(one.pid),)


@pytest.mark.parametrize(("message_type", "waits"), [("step", False), ("echo", True)], ids=["once", "plain"])
def test_an_action_that_another_replica_has_compensated_is_refused(replicas, message_type, waits):
    one, other, _ = replicas
    saga_id = new_id()

    assert push(one, message_type, "paid", **step(saga_id, "action", waits=waits)).json() == "paid"
    assert push(other, message_type, "paid", **step(saga_id, "compensation", waits=waits)).is_success
    assert push(one, message_type, "paid", **step(saga_id, "action", waits=waits)).status_code == 422


def test_a_compensation_reads_its_own_reply_although_the_hub_has_dropped_it(replicas):
    one, _, db = replicas
    saga_id = new_id()
    compensation = step(saga_id, "compensation", replies={"pay": None}, dropped_replies=["pay"])

    push(one, "step", "paid", **step(saga_id, "action"))
    assert push(one, "step", "paid", **compensation).is_success
    assert effects(db) == ["action -", "compensation paid"]
