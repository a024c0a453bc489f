"""The outboxes on the plain drivers, and the drivers beside an ORM."""

import asyncio
import sqlite3
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext, suppress
from contextvars import copy_context

import psycopg
import pytest
from sqlalchemy import StaticPool, create_engine
from sqlalchemy.orm import Session

from message_hub import (
    DatabaseAdapter,
    NotAcceptedError,
    PostgresDatabase,
    Receiver,
    SQLiteDatabase,
    _outgoing,
    outgoing,
    schema,
)
from message_hub.testing import deliver
from orms import Effect, connect, on_both, on_postgres, query, run_script
from support import pull_service, statuses, unique_name

COUNT_OUTGOING = "SELECT count(*) FROM hub_outgoing"


@pytest.fixture
def driver(database_url):
    if database_url.startswith("sqlite"):
        return SQLiteDatabase(database_url.removeprefix("sqlite:///"))
    return PostgresDatabase(lambda: psycopg.connect(database_url))


@on_both
def test_outgoing_follows_any_transaction_and_needs_one(driver, database_url):
    with driver.transaction() as db:
        messages = outgoing(db)
        messages.send("mail", "kept", "100% sure?")
        with suppress(KeyError), driver.transaction():
            messages.send("mail", "undone", None)
            raise KeyError
        with pytest.raises(TypeError, match="no option orderingkey"):
            messages.send("mail", "misspelled", None, orderingkey="7")

    with connect(database_url) as own:
        for end in ("ROLLBACK", "COMMIT"):
            own.execute("BEGIN")
            outgoing(own).send("mail", "own", None)
            own.execute(end)
        for late in (messages, outgoing(own)):
            with pytest.raises(RuntimeError, match="needs an open transaction"):
                late.send("mail", "late", None)

    assert query(database_url, COUNT_OUTGOING) == [2]


@on_postgres
def test_a_role_needs_no_right_to_create_or_read_the_outbox_table(driver, database_url, monkeypatch):
    role = unique_name()
    run_script(database_url, f"DROP TABLE hub_outgoing; CREATE ROLE {role}")
    limited = PostgresDatabase(lambda: psycopg.connect(database_url, options=f"-crole={role}"))
    assert query(database_url, "SELECT to_regclass('hub_outgoing')") == [None]

    run_script(database_url, f"{schema.sql('postgresql')} GRANT INSERT ON hub_outgoing TO {role}")
    monkeypatch.setattr(_outgoing, "_next_relay_check", 0)
    with limited.transaction() as db:
        outgoing(db).send("mail", "note", None)
    assert query(database_url, COUNT_OUTGOING) == [1]


def test_a_held_message_with_its_own_key_is_sent_once_after_cancelled_attempts(server, hub, driver):
    mail = pull_service(server).service
    for _ in range(2):
        crashed = hub.outbox()
        crashed.send(mail, "keyed", None, idempotency_key=mail)
        hub.call("POST", f"/messages/{crashed.hold()[0]}/discard")

    with driver.outbox(hub) as (_, outbox):
        outbox.send(mail, "keyed", None, idempotency_key=mail)
        outbox.send(mail, "plain", None)
    with pytest.raises(NotAcceptedError, match="is pending"), driver.outbox(hub) as (_, outbox):
        outbox.send(mail, "keyed", None, idempotency_key=mail)

    assert sorted(statuses(hub, mail)) == ["cancelled", "cancelled", "pending", "pending"]


def test_held_messages_warn_once_about_an_ordering_key_and_an_unseen_commit(server, hub, caplog):
    mail = pull_service(server).service
    for _ in range(2):
        with hub.outbox() as outbox:
            outbox.send(mail, "note", None, ordering_key="7")
            outbox.hold()

    assert caplog.text.count("do not keep the order") == caplog.text.count("has no `database`") == 1


def test_a_manual_outbox_follows_its_own_commit_if_a_transaction_around_it_is_rolled_back(
    server, hub, driver, tmp_path
):
    own = SQLiteDatabase(tmp_path / "own.db")
    targets = {database: pull_service(server).service for database in (own, driver)}

    with pytest.raises(KeyError), driver.transaction():
        for database, target in targets.items():
            with hub.outbox() as outbox, database.transaction() as db:
                outbox.send(target, "note", None)
                db.execute("INSERT INTO hub_outbox (message_id) VALUES (?)", outbox.hold())
        raise KeyError

    assert [statuses(hub, target) for target in targets.values()] == [["pending"], ["held"]]


def test_the_idle_rollbacks_of_an_orm_do_not_end_a_transaction_of_sqlite(driver, database_url):
    query(database_url, "CREATE TABLE effects (name TEXT)")
    receiver = Receiver()

    @receiver.on("*")
    @driver.once
    def handle(message, db):
        with Session(create_engine("sqlite://", creator=lambda: db, poolclass=StaticPool)) as session:
            session.add(Effect(name=message.type))
            session.flush()
            if message.type == "committed":
                session.commit()
                session.get(Effect, "committed")

    deliver(receiver, "committed", None)
    with pytest.raises(sqlite3.DatabaseError):
        deliver(receiver, "rolled back", None)
    assert query(database_url, "SELECT name FROM effects") == ["committed"]


def test_a_plain_driver_points_users_of_django_to_its_integration(driver, caplog):
    driver.once(lambda message, db: None)
    assert "use message_hub.django.DjangoDatabase" in caplog.text


@on_postgres
def test_an_adapter_of_three_methods_gets_outgoing_and_notices_a_failed_transaction(driver, database_url):
    class Adapter(DatabaseAdapter):
        @contextmanager
        def begin(self):
            with psycopg.connect(database_url) as connection:
                yield connection.cursor()

        def savepoint(self, cursor):
            return cursor.connection.transaction()

        def execute(self, cursor, sql, parameters):
            cursor.execute(sql.replace("?", "%s"), parameters)
            return cursor.fetchall() if cursor.description else []

    def send(sql):
        with Adapter().transaction() as cursor, suppress(psycopg.DataError):
            outgoing(cursor).send("mail", "note", None)
            cursor.execute(sql)

    send("SELECT 1")
    with pytest.raises(RuntimeError, match="cannot commit"):
        send("SELECT 1 / 0")
    assert query(database_url, COUNT_OUTGOING) == [1]


def test_outgoing_refuses_keys_that_the_hub_would_refuse_after_the_commit(driver, database_url):
    with driver.transaction() as db:
        for name, limit in [("idempotency_key", 255), ("ordering_key", 128)]:
            for key in ("", "k" * (limit + 1), 7, 0.5):
                with pytest.raises((TypeError, ValueError), match=f"{name} must"):
                    outgoing(db).send("mail", "refused", None, **{name: key})
            for key in ("🔑" * limit, uuid.uuid4(), None):
                outgoing(db).send("mail", "kept", None, **{name: key})

        with pytest.raises(ValueError, match="control characters"):
            outgoing(db).send("mail", "refused", None, ordering_key="a\nb")

    assert query(database_url, COUNT_OUTGOING) == [6]


@on_both
def test_outgoing_is_refused_after_the_commit_of_a_connection(driver, database_url):
    module = sqlite3 if database_url.startswith("sqlite") else psycopg
    with closing(module.connect(database_url.removeprefix("sqlite:///"))) as own:
        own.execute("DELETE FROM hub_inbox")
        outgoing(own).send("mail", "kept", None)
        own.commit()
        with pytest.raises(RuntimeError, match="needs an open transaction"):
            outgoing(own).send("mail", "late", None)


@on_both
@pytest.mark.parametrize("runner", ["handler", "worker"])
def test_once_for_another_message_does_not_join_the_transaction_that_runs_it(driver, database_url, runner):
    receiver, queued, result = Receiver(), Future(), Future()

    def drain(*_):
        try:
            result.set_result(driver.once(lambda *_: None)(queued.result()))
        except RuntimeError as error:
            result.set_exception(error)
        raise KeyError

    def work():
        with driver.transaction():
            drain()

    @receiver.on("b")
    def enqueue(message):
        queued.set_result(message)
        return result.result()

    receiver.on("a")(driver.once(drain))
    is_sqlite = isinstance(driver, SQLiteDatabase)
    refusal = pytest.raises(RuntimeError, match="another message") if is_sqlite else nullcontext()
    with ThreadPoolExecutor() as threads, refusal:
        threads.submit(work if runner == "worker" else lambda: deliver(receiver, "a", None))
        deliver(receiver, "b", None, id="b")

    assert query(database_url, "SELECT message_id FROM hub_inbox") == ([] if is_sqlite else ["b"])


def test_a_rollback_warns_if_it_undoes_a_nested_transaction(driver, caplog):
    def nest(error=None):
        with driver.transaction():
            if error:
                raise error

    with driver.transaction():
        nest()
    with suppress(KeyError), driver.transaction():
        nest(KeyError)
    assert "has undone" not in caplog.text

    with driver.transaction(), suppress(KeyError), driver.transaction():
        nest()
        raise KeyError
    assert "has undone" in caplog.text


@on_postgres
@pytest.mark.parametrize("place", ["task", "thread"])
def test_a_transaction_that_cannot_join_its_handler_warns(driver, database_url, caplog, place):
    def write():
        with driver.transaction() as db:
            outgoing(db).send("mail", "note", None)

    async def child():
        await asyncio.to_thread(write) if place == "thread" else write()

    receiver = Receiver()
    receiver.on("joins")(driver.once(lambda message, db: write()))
    receiver.on("leaves")(driver.once(lambda message, db: asyncio.run(child())))

    deliver(receiver, "joins", None)
    assert "commits by itself" not in caplog.text
    deliver(receiver, "leaves", None)
    assert "commits by itself" in caplog.text
    assert query(database_url, COUNT_OUTGOING) == [2]


def test_a_worker_that_a_timed_out_handler_has_started_is_told_the_cure(driver):
    receiver, contexts = Receiver(handler_timeout=0.5), []

    @receiver.on("slow")
    async def slow(message):
        contexts.append(copy_context())
        await asyncio.Future()

    with pytest.raises(Exception, match="timed out"):
        deliver(receiver, "slow", None)
    with pytest.raises(Exception, match=r"timed out.*outside of handlers"):
        contexts[0].run(driver.prune)
