"""`once`, saga steps, participants and the outboxes in the transactions of SQLAlchemy and Django."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from contextvars import Context

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import transaction
from sqlalchemy import create_engine, event
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import sessionmaker
from sqlalchemy.util import await_only
from werkzeug.serving import make_server

from message_hub import (
    AsyncHub,
    Message,
    Participant,
    Receiver,
    Reject,
    Retry,
    SagaContext,
    _outgoing,
    outgoing,
)
from message_hub._attempt import AbortedError
from message_hub.django import DjangoDatabase
from message_hub.sqlalchemy import SQLAlchemyDatabase
from message_hub.testing import AsyncHubServer
from orms import ORMS, AsyncAlchemy, Django, Effect, SyncAlchemy, in_loop, on_both, on_postgres, query
from support import SECRET, ended, pull_service, statuses, until

ACTION, COMPENSATION = (SagaContext("saga", "pay", phase, {}) for phase in ("action", "compensation"))


def only(*orms):
    return pytest.mark.parametrize("orm", orms, indirect=True)


@pytest.fixture(params=ORMS)
def orm(request, database_url):
    with closing(request.param(database_url)) as orm:
        yield orm


@on_both
def test_a_handler_that_fails_twice_charges_once_and_a_rolled_back_savepoint_sends_nothing(orm):
    def charge(message, db):
        outgoing(db).send("mail", "note", "before")
        with suppress(KeyError), orm.savepoint(db):
            outgoing(db).send("mail", "note", "flushed")
            orm.add(db, "undone")
            outgoing(db).send("mail", "note", "pending")
            raise KeyError

        orm.add(db, f"charge {message.attempt}")
        outgoing(db).publish("charges", "note", "after")
        return OSError() if message.attempt < 3 else message.attempt

    for attempt in (1, 2):
        with pytest.raises(OSError):
            orm.deliver(charge, id="same", attempt=attempt)
    with ThreadPoolExecutor() as replicas:
        [winner] = set(
            replicas.map(lambda attempt: orm.deliver(charge, id="same", attempt=attempt), (3, 4, 5))
        )

    assert (orm.effects(), orm.sent()) == ([f"charge {winner}"], ["before", "after"])


@on_both
def test_a_handler_whose_transaction_has_failed_or_ended_keeps_nothing(orm):
    insert = "INSERT OR ROLLBACK" if orm.url.startswith("sqlite") else "INSERT"

    def handle(message, db):
        orm.add(db, "before")
        with suppress(Exception):
            match message.content:
                case "rollback":
                    orm.roll_back(db)
                case "orm":
                    orm.add(db, "before")
                case "sql":
                    orm.execute(db, f"{insert} INTO effects VALUES ('before')")
        with suppress(Exception):
            orm.add(db, "after")

    for saga in (None, ACTION):
        for fault in ("rollback", "orm", "sql"):
            with pytest.raises(Exception, match=r"transaction|savepoint"):
                orm.deliver(handle, fault, saga=saga)
    with pytest.raises(RuntimeError, match="no statement may end"):
        orm.deliver(lambda _, db: orm.execute(db, "COMMIT"))

    assert orm.effects() == query(orm.url, "SELECT 1 FROM hub_inbox UNION SELECT 1 FROM hub_saga_step") == []


@on_both
@only(SyncAlchemy, AsyncAlchemy)
def test_a_commit_of_the_session_waits_for_the_end_of_the_handler(orm):
    def handle(message, session):
        session.add(Effect(name=message.content))
        for target in (session, session.connection(), session.get_transaction()):
            target.commit()
        return Reject() if message.content == "rejected" else None

    for saga in (None, ACTION):
        with pytest.raises(Reject):
            orm.deliver(handle, "rejected", saga=saga)
    orm.deliver(handle, "kept")

    assert orm.effects() == ["kept"]


@on_both
def test_a_refused_action_is_undone_and_recorded_even_after_a_rollback(orm):
    def refuse(message, db):
        outgoing(db).send("mail", "note", "undone")
        orm.add(db, "twice")
        try:
            orm.add(db, "twice")
        except Exception:
            orm.roll_back(db)
            raise Reject("exists") from None

    for handler in (refuse, lambda _, db: orm.add(db, "second try")):
        with pytest.raises(Reject, match="exists"):
            orm.deliver(handler, saga=ACTION)

    assert orm.effects() == orm.sent() == []


def test_an_invalid_action_needs_no_valid_compensation(orm):
    def handle(message: Message[int], db):
        orm.add(db, "ran")

    with pytest.raises(Retry, match="the content is invalid"):
        orm.deliver(handle, "ten", saga=ACTION)
    orm.deliver(handle, "ten", saga=COMPENSATION)

    assert orm.effects() == []


def test_a_fixed_release_runs_the_steps_that_an_earlier_one_could_not_read(orm):
    def broken(message: Message[int], db): ...

    def fixed(message: Message[str], db):
        orm.add(db, message.saga.phase)

    for saga in (ACTION, COMPENSATION):
        with pytest.raises(Retry, match="the content is invalid"):
            orm.deliver(broken, "ten", saga=saga)
        orm.deliver(fixed, "ten", saga=saga)

    assert orm.effects() == ["action", "compensation"]


@only(AsyncAlchemy)
def test_a_child_task_of_a_handler_cannot_commit_by_itself(orm):
    async def notify():
        async with orm.database.transaction() as session:
            outgoing(session).send("mail", "note", "doubled")

    with pytest.raises(RuntimeError, match="another task"):
        orm.deliver(lambda _, db: await_only(asyncio.gather(notify())))
    assert orm.sent() == []


@only(SyncAlchemy)
def test_outgoing_is_refused_in_a_listener_for_after_commit(orm):
    def handle(message, session):
        event.listen(session, "after_commit", lambda _: outgoing(session).send("mail", "note", "lost"))

    with pytest.raises(RuntimeError, match="needs an open transaction"):
        orm.deliver(handle)


@on_postgres
@only(SyncAlchemy)
def test_outgoing_is_refused_in_autocommit_mode(orm):
    with orm.sessions() as session:
        session.connection(execution_options={"isolation_level": "AUTOCOMMIT"})
        outgoing(session).send("mail", "note", "early")
        with pytest.raises(ValueError, match="autocommit"):
            session.flush()
    assert orm.sent() == []


@on_postgres
@only(SyncAlchemy)
def test_a_correlation_id_that_postgres_cannot_store_does_not_fail_the_handler(orm):
    orm.deliver(lambda _, db: outgoing(db).send("mail", "note", "sent"), metadata={"correlation_id": "\0"})
    assert orm.sent() == ["sent"]


@only(SyncAlchemy)
def test_a_session_cannot_commit_without_a_message_that_was_expunged(orm):
    with orm.sessions() as session:
        session.begin()
        outgoing(session).send("mail", "note", "expunged")
        session.expunge_all()
        with pytest.raises(RuntimeError, match="expunged"):
            session.commit()

        session.rollback()
        session.begin()
        outgoing(session).send("mail", "note", "flushed")
        session.flush()
        session.expunge_all()
        session.commit()
    assert orm.sent() == ["flushed"]


@only(Django)
def test_a_held_message_is_not_confirmed_after_a_manual_rollback_to_a_savepoint(server, hub, orm):
    target = pull_service(server).service
    with transaction.atomic(orm.alias):
        savepoint = transaction.savepoint(orm.alias)
        with orm.database.outbox(hub) as (_, outbox):
            outbox.send(target, "note", "undone")
        transaction.savepoint_rollback(savepoint, orm.alias)

    assert statuses(hub, target) == ["held"]


@only(SyncAlchemy)
def test_a_connection_cannot_overtake_the_unflushed_message_of_a_session(orm):
    with orm.sessions.begin() as session:
        outgoing(session).send("mail", "note", "first", ordering_key="a")
        with pytest.raises(RuntimeError, match="flush it first"):
            outgoing(session.connection()).send("mail", "note", "early", ordering_key="a")

        session.flush()
        outgoing(session.connection()).send("mail", "note", "second", ordering_key="a")
    assert orm.sent() == ["first", "second"]


def test_outgoing_is_refused_after_its_transaction(orm):
    kept = []
    orm.deliver(lambda _, db: kept.extend([db, outgoing(db)]))

    for late in (outgoing(kept[0]), kept[1]):
        with pytest.raises((RuntimeError, InvalidRequestError), match="transaction"):
            late.send("mail", "note", None)


@on_postgres
def test_a_handler_that_times_out_in_a_statement_commits_nothing(orm):
    def handle(message, db):
        orm.add(db, f"slept {message.content}")
        orm.execute(db, f"SELECT pg_sleep({message.content})")

    with pytest.raises(AbortedError, match="timed out"):
        orm.deliver(handle, 0.6, timeout=0.5, id="same")
    orm.deliver(handle, 0, id="same")

    assert orm.effects() == ["slept 0"]


@on_both
def test_outgoing_warns_if_no_relay_has_taken_an_old_row(orm, monkeypatch, caplog):
    for is_old in (False, True):
        monkeypatch.setattr(_outgoing, "_next_relay_check", 0)
        orm.deliver(lambda _, db: outgoing(db).send("mail", "note", None))

        assert ("message-hub relay" in caplog.text) == is_old
        query(orm.url, "UPDATE hub_outgoing SET created_at = '2020-01-01 00:00:00'")


@on_both
def test_a_participant_passes_the_check(server, orm):
    def step(name):
        return orm.adapt(lambda branch, db: orm.add(db, f"{name} {branch.transaction_id} {branch.id}"))

    participant = Participant(orm.database, **{name: step(name) for name in ("prepare", "commit", "abort")})
    web = make_server("127.0.0.1", 0, Receiver(secret=SECRET, participant=participant).wsgi(), threaded=True)
    threading.Thread(target=web.serve_forever, args=(0.01,), daemon=True).start()
    try:
        url = f"http://127.0.0.1:{web.port}"
        server.run("participant", "check", url, "--secret", f"whsec_{SECRET}==", "--timeout", "60s")
    finally:
        web.shutdown()

    steps = [effect.split()[0] for effect in orm.effects()]
    assert steps.count("prepare") == steps.count("commit") + steps.count("abort") > 0


@on_postgres
@only(SyncAlchemy)
def test_the_messages_about_a_row_have_the_order_of_its_changes(orm):
    def delete():
        with orm.sessions.begin() as session:
            session.delete(session.get(Effect, "row"))
            for content in ("second", "third"):
                outgoing(session).send("mail", "note", content, ordering_key="row")

    query(orm.url, "INSERT INTO effects VALUES ('row')")
    with ThreadPoolExecutor() as threads, orm.sessions.begin() as session:
        session.get(Effect, "row", with_for_update=True)
        threads.submit(delete)
        until(lambda: query(orm.url, "SELECT 1 FROM pg_locks WHERE NOT granted"))
        outgoing(session).send("mail", "note", "first", ordering_key="row")

    assert orm.sent() == ["first", "second", "third"]


@on_both
@only(AsyncAlchemy)
def test_held_messages_join_an_async_handler_and_its_consumer_answers_check_backs(server, hub, orm):
    worker, mail = pull_service(server), pull_service(server).service
    receiver = Receiver(database=orm.database)
    client = AsyncHub(worker.service, url=server.url, token=server.token)

    @receiver.on("order")
    @orm.database.once
    async def order(message, session):
        for name in ("undone", "kept"):
            with suppress(KeyError):
                async with orm.database.outbox(client) as (inner, outbox):
                    inner.add(Effect(name=name))
                    outbox.send(mail, name, None)
                    await session.commit()
                    if name == "undone":
                        raise KeyError

    async def consume():
        async with client, AsyncHubServer(server) as helper:
            helper.consume(worker.service, receiver)
            await helper.client("tester").request(worker.service, "order", None)
            await asyncio.to_thread(ended, hub, orphan["id"])

    message = {
        "sender_service": worker.service,
        "target_service": mail,
        "message_type": "orphan",
        "content": 0,
    }
    check = {"check": {"path": "/outbox/check"}, "check_after_seconds": 1}
    orphan = hub.call("POST", "/messages?hold=true", message | check)
    until(lambda: hub.call("GET", f"/services/{worker.service}/check-backs")["items"])
    in_loop(consume())

    assert (orm.effects(), sorted(statuses(hub, mail))) == (["kept"], ["cancelled", "pending"])


@only(Django)
def test_held_messages_wait_for_the_outermost_atomic(server, hub, orm):
    mail = pull_service(server).service
    with transaction.atomic(orm.alias):
        with orm.database.outbox(hub) as (_, outbox):
            outbox.send(mail, "note", None)
        assert statuses(hub, mail) == ["held"]
    assert statuses(hub, mail) == ["pending"]


@only(SyncAlchemy)
def test_outgoing_is_refused_after_the_last_commit(orm):
    for source in (orm.sessions, orm.engine.connect):
        with source() as db:
            orm.execute(db, "DELETE FROM effects")
            db.commit()
            with pytest.raises(RuntimeError, match="needs an open transaction"):
                outgoing(db).send("mail", "note", "late")


@only(SyncAlchemy)
@pytest.mark.parametrize("end", ["commit", "rollback", "flush", "close"])
def test_a_session_that_closes_with_undecided_messages_logs_them(orm, caplog, end):
    with orm.sessions() as session:
        # Like the `refresh` after a commit, this begins a transaction.
        session.get(Effect, "row")
        outgoing(session).send("mail", "note", None)
        if end != "close":
            session.begin_nested().commit()
            session.begin_nested().rollback()
        getattr(session, end)()

    assert ("closed without a commit" in caplog.text) == (end in ("flush", "close"))


@on_postgres
@only(SyncAlchemy)
def test_a_schema_translate_map_moves_all_tables(orm):
    def handle(message, session):
        outgoing(session).send("mail", "note", "session")
        outgoing(session.connection()).send("mail", "note", "connection")
        session.flush()
        session.connection().execution_options(schema_translate_map={None: "another"})
        return message.attempt

    query(orm.url, 'CREATE SCHEMA "Tenant"')
    engine = orm.engine.execution_options(schema_translate_map={None: "Tenant"})
    orm.database = SQLAlchemyDatabase(sessionmaker(engine))
    orm.database.metadata.create_all(engine)
    orm.database.metadata.drop_all(orm.engine)

    for saga in (None, ACTION):
        assert [orm.deliver(handle, id="same", attempt=attempt, saga=saga) for attempt in (1, 2)] == [1, 1]
    orm.database.prune()
    assert query(orm.url, 'SELECT count(*) FROM "Tenant".hub_outgoing') == [4]


@only(SyncAlchemy)
def test_a_session_with_binds_must_name_the_engine_of_the_sdk_and_write_only_there(orm):
    def send():
        with sessions.begin() as session:
            outgoing(session).send("mail", "note", None)

    sessions = sessionmaker(binds={Effect: orm.engine})
    orm.database = SQLAlchemyDatabase(sessions)
    for use in (send, lambda: orm.database.metadata, lambda: orm.deliver(print)):
        with pytest.raises(ValueError, match="pass `bind`"):
            use()

    sessions.configure(bind=orm.engine)
    orm.deliver(lambda _, db: orm.add(db, "kept"))
    assert orm.effects() == ["kept"]

    other = create_engine("sqlite://")
    sessions.configure(binds={Effect: other})
    with pytest.raises(RuntimeError, match="outside the handler's transaction"):
        orm.deliver(lambda _, db: db.add(Effect(name="elsewhere")))
    other.dispose()


@on_postgres
@only(SyncAlchemy, AsyncAlchemy)
def test_another_session_in_a_handler_may_only_read(orm):
    def handle(message, session):
        with sessionmaker(session.get_bind()).begin() as other:
            other.get(Effect, "row")
            if message.content == "write":
                orm.add(other, "repeated")

    orm.deliver(handle, "read")
    with pytest.raises(RuntimeError, match="outside the handler's transaction"):
        orm.deliver(handle, "write")
    assert orm.effects() == []


@only(Django)
def test_a_job_with_the_context_of_another_caller_cannot_share_the_atomic_block_of_a_handler(orm):
    def job(name):
        with DjangoDatabase(orm.alias).transaction() as connection:
            orm.add(connection, name)

    def drain(message, connection):
        job("own")
        with pytest.raises(RuntimeError, match="another caller"):
            Context().run(job, "other")

    orm.deliver(drain)
    assert orm.effects() == ["own"]


@only(Django)
def test_a_job_with_the_context_of_another_caller_may_only_read_in_the_atomic_block_of_a_handler(orm):
    def drain(message, connection):
        orm.add(connection, "own")
        Context().run(orm.execute, connection, "SELECT name FROM effects")
        Context().run(orm.add, connection, "other")

    with pytest.raises(RuntimeError, match="another caller"):
        orm.deliver(drain)
    assert orm.effects() == []


@only(Django)
def test_async_code_of_a_handler_writes_in_its_atomic_block(orm):
    async def add(connection):
        await sync_to_async(orm.add)(connection, "own")

    orm.deliver(lambda _, connection: async_to_sync(add)(connection))
    assert orm.effects() == ["own"]
