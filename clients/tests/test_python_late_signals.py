"""Either the compensation of a step sees what its signal has confirmed, or the signal raises."""

import asyncio
import json
import sqlite3
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import datetime, timedelta, timezone

import psycopg
import pytest
from django.db import connections, transaction
from psycopg.rows import dict_row
from sqlalchemy import make_url
from sqlalchemy.orm import sessionmaker
from sqlalchemy.util import await_only

from message_hub import (
    PostgresDatabase,
    Receiver,
    Reject,
    Retry,
    SagaStepCompensated,
    SQLiteDatabase,
    outgoing,
)
from message_hub.sqlalchemy import SQLAlchemyDatabase
from message_hub.testing import deliver, deliver_async
from orms import AsyncAlchemy, Django, Orm, SyncAlchemy, in_loop, on_both, on_postgres, query, run_script
from support import until

SAGA = str(uuid.uuid4())
ACTION = {"id": SAGA, "step": "pay", "waits": True}
COMPENSATION = ACTION | {"phase": "compensation"}


class Driver(Orm):
    """In each of these classes, `in_transaction` uses a transaction that the application has begun."""

    def __init__(self, url):
        super().__init__(url)
        if url.startswith("sqlite"):
            self.database = SQLiteDatabase(make_url(url).database)
        else:
            self.database = PostgresDatabase(lambda: psycopg.connect(url))

    def in_transaction(self, function):
        if self.url.startswith("sqlite"):
            with closing(sqlite3.connect(make_url(self.url).database, timeout=30)) as db, db:
                db.execute("BEGIN")
                function(db)
        else:
            with psycopg.connect(self.url, row_factory=dict_row) as db, db.transaction():
                function(db)

    def add(self, db, name):
        db.execute(f"INSERT INTO effects VALUES ('{name}')")

    def close(self):
        """Each transaction has closed its own connection."""


class Session(SyncAlchemy):
    def in_transaction(self, function):
        with self.sessions.begin() as session:
            function(session)


class Connection(SyncAlchemy):
    def in_transaction(self, function):
        with self.engine.begin() as connection:
            function(connection)

    def add(self, db, name):
        self.execute(db, f"INSERT INTO effects VALUES ('{name}')")


class AsyncSession(AsyncAlchemy):
    def in_transaction(self, function):
        async def run():
            async with self.sessions.begin() as session:
                await session.run_sync(function)

        in_loop(run())


class Atomic(Django):
    def in_transaction(self, function):
        with closing(connections[self.alias]), transaction.atomic(self.alias):
            function(connections[self.alias])


def only(*orms):
    return pytest.mark.parametrize("orm", orms, indirect=True)


with_and_without_once = pytest.mark.parametrize("uses_once", [True, False], ids=["once", "plain"])


@pytest.fixture(params=[Driver, Session, Connection, AsyncSession, Atomic])
def orm(request, database_url):
    with closing(request.param(database_url)) as orm:
        yield orm


def confirm(orm, db):
    """The webhook of a payment."""
    try:
        outgoing(db).signal_saga("pay", id=SAGA, value="ch_1")
    except SagaStepCompensated:
        orm.add(db, "refunded by the webhook")
    else:
        orm.add(db, "paid")


def rows(orm):
    return [json.loads(row) for row in query(orm.url, "SELECT message FROM hub_outgoing ORDER BY id")]


def states(orm):
    return query(orm.url, "SELECT state FROM hub_saga_step")


class Refunds:
    """A compensation that notes the committed effects each time that it runs."""

    def __init__(self, orm, uses_once):
        self.orm = orm
        self.seen = []
        self.receiver = Receiver(database=orm.database)
        handler = orm.database.once(orm.adapt(self.refund)) if uses_once else self.refund
        self.receiver.on("refund")(handler)

    def refund(self, message, db=None):
        self.seen.append(self.orm.effects())

    def deliver(self):
        with closing_django(self.orm):
            deliver(self.receiver, "refund", None, saga=COMPENSATION)


@contextmanager
def closing_django(orm):
    try:
        yield
    finally:
        if isinstance(orm, Django):
            orm.close()


class Race:
    """Keeps the first transaction open until the second one has run into its lock."""

    def __init__(self, orm, monkeypatch):
        self._orm = orm
        self._is_holding = threading.Event()
        self._may_commit = threading.Event()
        self._has_tried_to_write = threading.Event()

        # SQLite shows nobody who waits, but its connections report each statement as it begins.
        connect = sqlite3.connect

        def connect_with_trace(*args, **kwargs):
            connection = connect(*args, **kwargs)
            connection.set_trace_callback(self._trace)
            return connection

        for module in (sqlite3, sqlite3.dbapi2):
            monkeypatch.setattr(module, "connect", connect_with_trace)

    def hold(self):
        """Call it inside the first transaction."""
        self._is_holding.set()
        if isinstance(self._orm, AsyncAlchemy):
            # Both transactions run in one event loop.
            await_only(asyncio.to_thread(self._may_commit.wait))
        else:
            self._may_commit.wait()

    def run(self, first, second):
        with ThreadPoolExecutor() as threads:
            try:
                holder = threads.submit(first)
                until(lambda: self._is_holding.is_set() or holder.done())
                waiter = threads.submit(second)
                until(lambda: self._is_blocked() or waiter.done())
                was_blocked = not holder.done() and not waiter.done()
            finally:
                self._may_commit.set()

        holder.result()
        waiter.result()
        assert was_blocked

    def _trace(self, statement):
        if self._is_holding.is_set() and statement.startswith(
            ("BEGIN IMMEDIATE", "INSERT INTO hub_saga_step")
        ):
            self._has_tried_to_write.set()

    def _is_blocked(self):
        if self._orm.url.startswith("sqlite"):
            return self._has_tried_to_write.is_set()
        sql = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
        return query(self._orm.url, sql)


@on_both
@with_and_without_once
def test_a_compensation_waits_for_an_open_signal_and_sees_its_payment(orm, uses_once, monkeypatch):
    race, refunds = Race(orm, monkeypatch), Refunds(orm, uses_once)

    def webhook(db):
        confirm(orm, db)
        race.hold()

    race.run(lambda: orm.in_transaction(webhook), refunds.deliver)

    assert refunds.seen == [["paid"]]
    assert rows(orm) == [{"saga_signal": {"step": "pay", "value": "ch_1"}, "saga_id": SAGA}]
    assert states(orm) == ["compensated"]


@on_both
@with_and_without_once
def test_a_signal_waits_for_an_open_compensation_and_raises(orm, uses_once, monkeypatch):
    race, refunds = Race(orm, monkeypatch), Refunds(orm, uses_once)
    database = getattr(orm.database, "_blocking", orm.database)
    begin = database.transaction

    # The compensation has no record to update, and no handler of it runs inside its transaction.
    @contextmanager
    def hold_before_commit():
        with begin() as db:
            yield db
            race.hold()

    monkeypatch.setattr(database, "transaction", hold_before_commit)
    race.run(refunds.deliver, lambda: orm.in_transaction(lambda db: confirm(orm, db)))

    assert len(refunds.seen) == (0 if uses_once else 1)
    assert (orm.effects(), rows(orm)) == (["refunded by the webhook"], [])


@on_both
def test_a_signal_that_is_rolled_back_leaves_no_record(orm):
    def fail(db):
        confirm(orm, db)
        raise KeyError

    with pytest.raises(KeyError):
        orm.in_transaction(fail)

    assert (states(orm), rows(orm)) == ([], [])


@on_both
def test_an_application_without_the_table_of_steps_can_signal_and_compensate(orm, caplog):
    run_script(orm.url, "DROP TABLE hub_saga_step")
    refunds = Refunds(orm, uses_once=False)

    orm.in_transaction(lambda db: confirm(orm, db))
    refunds.deliver()

    assert len(rows(orm)) == 1
    assert refunds.seen == [["paid"]]
    assert "there is no table hub_saga_step" in caplog.text


@on_both
@only(Driver)
def test_a_signal_is_not_sent_if_its_record_cannot_be_read(orm):
    run_script(orm.url, "ALTER TABLE hub_saga_step RENAME COLUMN state TO other")

    with pytest.raises((sqlite3.OperationalError, psycopg.errors.UndefinedColumn)):
        orm.in_transaction(lambda db: confirm(orm, db))


@only(Driver)
def test_a_signal_that_overtakes_its_action_does_not_replace_it(orm):
    orm.in_transaction(lambda db: confirm(orm, db))
    assert orm.deliver(lambda *_: "intent", saga=ACTION) == "intent"
    orm.in_transaction(lambda db: outgoing(db).signal_saga("pay", id=SAGA))
    assert states(orm) == ["done"]

    seen = []
    orm.deliver(lambda message, _: seen.append(message.saga.replies), saga=COMPENSATION)
    assert seen == [{"pay": "intent"}]


def decline(message, db):
    raise Reject("declined")


@only(Driver)
def test_a_signalled_step_is_compensated_once_even_if_its_action_is_rejected(orm):
    refunds = Refunds(orm, uses_once=True)
    orm.in_transaction(lambda db: confirm(orm, db))
    with pytest.raises(Reject, match="declined"):
        orm.deliver(decline, saga=ACTION)

    refunds.deliver()
    refunds.deliver()

    assert refunds.seen == [["paid"]]


@only(Driver)
def test_a_refused_step_raises_only_for_a_value_that_names_its_id(orm):
    with pytest.raises(Reject):
        orm.deliver(decline, saga=ACTION)

    with orm.database.transaction() as db:
        for spelling in (SAGA, SAGA.upper(), uuid.UUID(SAGA)):
            with pytest.raises(SagaStepCompensated, match=f"the step pay of the saga {SAGA}"):
                outgoing(db).signal_saga("pay", id=spelling, key="order-7")
        outgoing(db).signal_saga("pay", id=SAGA, reject="expired")
        outgoing(db).signal_saga("pay", key="order-7", sender="shop")

    assert rows(orm) == [
        {"saga_signal": {"step": "pay", "reject": "expired"}, "saga_id": SAGA},
        {"saga_signal": {"step": "pay", "value": None, "sender_service": "shop"}, "key": "order-7"},
    ]


@only(Driver)
def test_a_plain_compensation_is_recorded_in_each_database_and_runs_again_after_a_failure(orm, tmp_path):
    other = Driver(f"sqlite:///{tmp_path}/other.db")
    receiver = Receiver(database=other.database)
    receiver.on("charge")(orm.database.once(lambda message, db: None))
    seen = []

    @receiver.on("refund")
    def refund(message):
        seen.append(states(orm) + states(other))
        if message.attempt == 1:
            raise Retry

    with pytest.raises(Retry):
        deliver(receiver, "refund", None, saga=COMPENSATION)
    deliver(receiver, "refund", None, saga=COMPENSATION, attempt=2)

    assert seen == [["compensated", "compensated"]] * 2


@only(Driver, AsyncSession, Atomic)
def test_an_async_compensation_is_recorded_before_it_runs(orm):
    receiver = Receiver(database=orm.database)

    @receiver.on("refund")
    async def refund(message):
        return states(orm)

    assert in_loop(deliver_async(receiver, "refund", None, saga=COMPENSATION)) == ["compensated"]


@only(Driver)
def test_only_the_handled_compensation_of_a_step_that_waits_is_recorded(orm):
    receiver = Refunds(orm, uses_once=False).receiver

    deliver(receiver, "refund", None, saga=ACTION)
    deliver(receiver, "refund", None, saga=COMPENSATION | {"waits": False})
    with pytest.raises(Retry, match="no handler"):
        deliver(receiver, "unknown", None, saga=COMPENSATION)

    assert states(orm) == []


@only(Driver)
def test_a_plain_action_is_rejected_after_its_compensation(orm):
    receiver, charges = Receiver(database=orm.database), []
    receiver.on("charge")(charges.append)
    receiver.on("refund")(lambda message: None)

    deliver(receiver, "charge", None, saga=ACTION)
    deliver(receiver, "refund", None, saga=COMPENSATION)

    with pytest.raises(Reject, match="compensated already"):
        deliver(receiver, "charge", None, saga=ACTION)
    assert len(charges) == 1


@only(Driver)
def test_once_inside_a_plain_handler_still_compensates_exactly_once(orm):
    seen = []
    refund = orm.database.once(lambda message, _: seen.append(message.saga.replies))
    receiver = Receiver(database=orm.database)
    receiver.on("*")(lambda message: refund(message))
    orm.deliver(lambda *_: "intent", saga=ACTION)

    for _ in range(2):
        deliver(receiver, "refund", None, saga=COMPENSATION)

    assert seen == [{"pay": "intent"}]


def test_a_receiver_without_a_database_warns_once_and_compensates(caplog):
    receiver = Receiver()
    receiver.on("refund")(lambda message: "refunded")

    for _ in range(2):
        assert deliver(receiver, "refund", None, saga=COMPENSATION) == "refunded"

    assert caplog.text.count("pass Receiver(database=...)") == 1


@on_both
@only(AsyncSession)
def test_an_async_session_awaits_its_signal_and_goes_on_after_a_late_one(orm):
    async def webhook():
        async with orm.sessions.begin() as session:
            with pytest.raises(SagaStepCompensated):
                await outgoing(session).signal_saga("pay", id=SAGA)
            await outgoing(session).signal_saga("approve", id=SAGA)

    Refunds(orm, uses_once=True).deliver()
    in_loop(webhook())

    assert [row["saga_signal"]["step"] for row in rows(orm)] == ["approve"]


@only(AsyncSession)
def test_an_async_session_refuses_to_commit_a_signal_that_was_not_awaited(orm):
    async def webhook():
        async with orm.sessions.begin() as session:
            await session.run_sync(orm.add, "paid")
            outgoing(session).signal_saga("pay", id=SAGA).close()

    with pytest.raises(RuntimeError, match="await `signal_saga`"):
        in_loop(webhook())

    assert orm.effects() == []


@on_postgres
@only(Session)
def test_a_signal_finds_its_record_in_a_translated_schema(orm):
    engine = orm.engine.execution_options(schema_translate_map={None: "shop"})
    run_script(orm.url, "CREATE SCHEMA shop")
    orm.sessions = sessionmaker(engine)
    orm.database = SQLAlchemyDatabase(orm.sessions)
    orm.database.metadata.create_all(engine)

    Refunds(orm, uses_once=False).deliver()

    with pytest.raises(SagaStepCompensated):
        orm.in_transaction(lambda db: outgoing(db).signal_saga("pay", id=SAGA))


@on_both
@only(Driver)
def test_pruning_keeps_the_records_that_refuse_a_signal_for_the_longest_wait(hub, orm):
    for days in (129, 131):
        updated_at = datetime.now(timezone.utc) - timedelta(days=days)
        for state in ("done", "signalled", "compensated", "refused"):
            row = (updated_at.isoformat(" "), SAGA, f"{state} {days}", state)
            query(orm.url, f"INSERT INTO hub_saga_step (updated_at, saga_id, step, state) VALUES {row}")

    orm.database.prune(hub=hub)

    assert set(query(orm.url, "SELECT step FROM hub_saga_step")) == {"compensated 129", "refused 129"}
