"""Recovery and pruning, which run by themselves with an ORM."""

import uuid
from contextlib import closing, contextmanager
from datetime import timedelta
from functools import partial

import pytest
from fastapi import FastAPI

from message_hub import AsyncHub, Hub, NotAcceptedError, Participant, Receiver, _maintenance, _pruning
from message_hub._errors import TRANSACTION_FORGOTTEN
from message_hub.fastapi import consume, mount
from orms import ORMS, AsyncAlchemy, SyncAlchemy, in_loop, on_both, on_postgres, query
from support import SECRET, pull_service, until


@pytest.fixture
def orm(request, database_url, monkeypatch):
    monkeypatch.setattr(_maintenance, "_ROUND_SECONDS", 0.05)
    monkeypatch.setattr(_pruning, "_BATCH_SIZE", 2)
    with closing(getattr(request, "param", SyncAlchemy)(database_url)) as orm:
        yield orm


def insert_old(orm, table, **row):
    row = {"updated_at": "2020-01-01", **row}
    query(orm.url, f"INSERT INTO {table} ({', '.join(row)}) VALUES {tuple(row.values())}")


def inbox(orm):
    return set(query(orm.url, "SELECT message_id FROM hub_inbox"))


def prune(server, orm, table, service, scope, token_service=None):
    key = server.folder / "data/secret.key"
    token = server.run(
        "token", "--secret-key-file", key, "--service", token_service or service, "--scope", scope
    )
    with Hub(service, url=server.url, token=token) as hub:
        _pruning.Pruner(service, partial(hub.call, "GET"), orm.database._execute).prune(table)


@contextmanager
def running(attach, receiver):
    app = FastAPI()
    attach(app, receiver)
    lifespan = app.router.lifespan_context(app)
    in_loop(lifespan.__aenter__())
    try:
        yield
    finally:
        in_loop(lifespan.__aexit__(None, None, None))


@on_postgres
@pytest.mark.parametrize("orm", ORMS, indirect=True)
def test_a_mounted_participant_recovers_its_branches(hub, orm, caplog):
    committed, unknown = hub.call("POST", "/transactions", {})["id"], "00000000-0025-8815-92e1-0d3c4fef07c8"
    hub.call("POST", f"/transactions/{committed}/commit")
    branch = {"branch_id": "b", "state": "prepared", "epoch": 1, "deadline": "2020", "metadata": "[{},{}]"}
    for transaction in (committed, unknown):
        insert_old(orm, "hub_branch", tx_id=transaction, **branch)

    commit = orm.adapt(lambda branch, db: orm.add(db, branch.transaction_id))
    participant = Participant(orm.database, prepare=print, commit=commit, abort=print)
    with running(mount, Receiver(hub=hub, secret=SECRET, participant=participant)):
        # After the second round has begun, the first is complete.
        until(lambda: caplog.text.count(f"does not know the transaction {unknown}") > 1)

    assert orm.effects() == [committed]


@on_postgres
@pytest.mark.parametrize("orm", ORMS, indirect=True)
def test_a_consumer_prunes_the_database_of_its_handlers(server, hub, orm):
    worker = pull_service(server)
    recent = hub.send(worker.service, "job", None, delay_seconds=600)
    orm.deliver(lambda *_: None, id=recent)
    # The hub does not know the newest row, which has the key of an end message.
    end_key = str(uuid.uuid4())
    insert_old(orm, "hub_inbox", message_id=end_key, updated_at="2999-01-01")
    for _ in range(5):
        insert_old(orm, "hub_inbox", message_id=str(uuid.uuid4()))

    receiver = Receiver(hub=worker)
    receiver.on("job")(orm.database.once(orm.adapt(print)))
    with running(consume, receiver):
        until(lambda: inbox(orm) == {recent, end_key}, timeout=30)


@on_both
def test_pruning_keeps_what_can_arrive_again_and_what_the_token_cannot_see(server, hub, orm, monkeypatch):
    # The messages of this test are then as old as their records may be.
    monkeypatch.setattr(_pruning, "RETENTION", timedelta(hours=1))
    worker = pull_service(server).service
    delivered, dead, leased = sent = [hub.send(worker, "job", None) for _ in range(3)]
    hub.call("POST", f"/services/{worker}/receive", {"max": 3})
    hub.call("POST", f"/messages/{delivered}/ack", {})
    hub.call("POST", f"/messages/{dead}/nack", {"attempt": 1, "reject": True})
    for message_id in sent:
        insert_old(orm, "hub_inbox", message_id=message_id)
    insert_old(orm, "hub_inbox", message_id=str(uuid.uuid4()), updated_at="2019-01-01")

    prune(server, orm, "hub_inbox", worker, "messages:read", token_service="another")
    with pytest.raises(NotAcceptedError):
        prune(server, orm, "hub_inbox", worker, "transactions")
    assert len(inbox(orm)) == 4

    prune(server, orm, "hub_inbox", worker, "messages:read")
    assert inbox(orm) == {dead, leased}


def test_pruning_keeps_the_steps_of_an_open_saga_that_another_service_has_started(server, hub, orm):
    worker = pull_service(server).service
    step = {"name": "pay", "target_service": worker, "action": {"message_type": "pay", "content": None}}
    running, aborted = hub.start_saga([step]), hub.start_saga([step])
    hub.call("POST", f"/sagas/{aborted}/abort")
    assert hub.wait_for_saga(aborted)["status"] == "compensated"
    for saga in (running, aborted):
        insert_old(orm, "hub_saga_step", saga_id=saga, step="pay", state="done")

    prune(server, orm, "hub_saga_step", worker, "transactions")
    assert query(orm.url, "SELECT saga_id FROM hub_saga_step") == [running]


@on_both
def test_pruning_keeps_the_outbox_record_of_a_message_that_is_still_held(server, orm, monkeypatch):
    monkeypatch.setattr(_pruning, "RETENTION", timedelta(hours=1))
    sender, mail = pull_service(server), pull_service(server).service
    outbox = sender.outbox()
    for _ in range(3):
        outbox.send(mail, "note", None)
    held, old, recent = outbox.hold()
    for message_id in (old, recent):
        sender.call("POST", f"/messages/{message_id}/discard")

    for message_id in (held, old, str(uuid.uuid4())):
        insert_old(orm, "hub_outbox", message_id=message_id)
    query(orm.url, f"INSERT INTO hub_outbox (message_id) VALUES ('{recent}')")
    records = partial(query, orm.url, "SELECT message_id FROM hub_outbox")

    prune(server, orm, "hub_outbox", sender.service, "messages:read", token_service="another")
    assert len(records()) == 4

    prune(server, orm, "hub_outbox", sender.service, "messages:read")
    assert set(records()) == {held, recent}


@on_both
def test_pruning_deletes_only_the_settled_branches_of_a_forgotten_transaction(hub, orm):
    def get(path):
        # A real hub takes too long to forget.
        if path == "/transactions/forgotten/outcome":
            raise NotAcceptedError("gone", {"status": 410, "code": TRANSACTION_FORGOTTEN})
        return hub.call("GET", path)

    known, unknown = hub.call("POST", "/transactions", {})["id"], "00000000-0025-8815-92e1-0d3c4fef07c8"
    hub.call("POST", f"/transactions/{known}/commit")
    insert = partial(insert_old, orm, "hub_branch", epoch=1, deadline="2020", metadata="[{},{}]")
    insert(tx_id=known, branch_id="known", state="committed")
    insert(tx_id=unknown, branch_id="unknown", state="committed")
    insert(tx_id="forgotten", branch_id="recent", state="committed", updated_at="2999-01-01")
    for state in ("prepared", "committed", "aborted"):
        insert(tx_id="forgotten", branch_id=state, state=state)

    _pruning.Pruner(hub.service, get, orm.database._execute).prune("hub_branch")
    assert set(query(orm.url, "SELECT branch_id FROM hub_branch")) == {
        "known",
        "unknown",
        "recent",
        "prepared",
    }


@pytest.mark.parametrize("orm", [AsyncAlchemy], indirect=True)
def test_an_async_database_asks_the_hub_before_it_prunes_a_step(server, orm):
    async def prune_with_hub():
        async with AsyncHub("tester", url=server.url, token=server.env["MESSAGE_HUB_TOKEN"]) as hub:
            await orm.database.prune(hub=hub)

    insert_old(orm, "hub_saga_step", saga_id=str(uuid.uuid4()), step="pay", state="done")
    in_loop(orm.database.prune())
    assert query(orm.url, "SELECT step FROM hub_saga_step") == ["pay"]

    in_loop(prune_with_hub())
    assert query(orm.url, "SELECT step FROM hub_saga_step") == []
