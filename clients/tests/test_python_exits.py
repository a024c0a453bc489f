"""What a Python handler leaves behind, and whom its `sys.exit` ends."""

import os
import signal
import sqlite3
import sys
from contextlib import closing, suppress

import pytest

from message_hub import Receiver, Reject, SQLiteDatabase
from message_hub.testing import deliver
from orms import on_both, query, run_script
from support import Process, ended, pull_service, run

ROWS = "CREATE TABLE t (n); INSERT INTO t VALUES (1), (2), (3)"


def assert_unlocked(path):
    with closing(sqlite3.connect(path, timeout=0)) as other:
        other.execute("BEGIN EXCLUSIVE")


@pytest.fixture
def sqlite(tmp_path):
    database = SQLiteDatabase(tmp_path / "db")
    with database.transaction() as db:
        db.executescript(ROWS)
    return database


def test_a_failed_handler_with_a_half_read_cursor_leaves_no_lock(sqlite, tmp_path):
    receiver = Receiver()

    @receiver.on("job")
    @sqlite.once
    def job(message, db):
        cursor = db.cursor()
        cursor.execute("SELECT n FROM t").fetchone()
        raise Reject("no")

    # Its traceback keeps the cursor alive.
    with pytest.raises(Reject) as _failure:
        deliver(receiver, "job", None)
    assert_unlocked(tmp_path / "db")


@pytest.mark.parametrize("sql", ["SELECT n FROM t", "UPDATE t SET n = 0 RETURNING n"])
def test_a_block_with_a_half_read_cursor_commits_and_leaves_no_lock(sqlite, tmp_path, sql):
    with sqlite.transaction() as db:
        cursor = db.execute(sql)
        cursor.fetchone()
    assert_unlocked(tmp_path / "db")


HALF_READ = """
import sqlite3, sys
orm, path = sys.argv[1:]
if orm == "django":
    import django
    from django.conf import settings
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": path}})
    django.setup()
    from message_hub.django import DjangoDatabase
    database, select = DjangoDatabase(), lambda db: db.cursor().execute("SELECT n FROM t")
else:
    from sqlalchemy import create_engine, orm, text
    from message_hub.sqlalchemy import SQLAlchemyDatabase
    database = SQLAlchemyDatabase(orm.sessionmaker(create_engine(f"sqlite:///{path}")))
    select = lambda db: db.execute(text("SELECT n FROM t"))

try:
    with database.transaction() as db:
        rows = select(db)
        rows.fetchone()
        raise KeyError
except KeyError:
    sqlite3.connect(path, timeout=0).execute("BEGIN EXCLUSIVE")
"""


@pytest.mark.parametrize("orm", ["django", "sqlalchemy"])
def test_a_failed_block_of_an_orm_leaves_no_lock(sqlite, tmp_path, orm):
    run(sys.executable, "-c", HALF_READ, orm, tmp_path / "db")


def test_a_statement_after_a_rollback_by_sqlite_names_the_cause(sqlite):
    with pytest.raises(sqlite3.DatabaseError, match="was rolled back"), sqlite.transaction() as db:
        with suppress(sqlite3.IntegrityError):
            db.execute("INSERT OR ROLLBACK INTO t (rowid) VALUES (1)")
        db.execute("INSERT INTO t VALUES (4)")


FORK_IN_ONCE = """
import os, sys
from contextlib import nullcontext
import psycopg
from message_hub import PostgresDatabase, Receiver, SQLiteDatabase
from message_hub.testing import deliver

url = sys.argv[1]
if url.startswith("sqlite"):
    database = SQLiteDatabase(url.removeprefix("sqlite:///"))
else:
    database = PostgresDatabase(lambda: psycopg.connect(url))
receiver = Receiver()

def work(db, leave):
    db.execute("INSERT INTO t VALUES (1)")
    if os.fork() == 0:
        return leave()
    print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
    db.execute("INSERT INTO t VALUES (2)")

for name, leave in {"exit": lambda: sys.exit(7), "raise": lambda: 1 / 0, "return": lambda: None}.items():
    receiver.on(name)(database.once(lambda message, db: work(db, leave)))
    deliver(receiver, name, None)
    for outer in (nullcontext(), database.transaction()):
        with outer, database.transaction() as db:
            work(db, leave)
"""


@on_both
def test_a_forked_child_leaves_the_transaction_to_its_parent(database_url):
    run_script(database_url, "CREATE TABLE t (n INTEGER)")
    codes = run(sys.executable, "-c", FORK_IN_ONCE, database_url, timeout=120)
    assert codes.split() == ["7"] * 3 + ["1"] * 6
    assert query(database_url, "SELECT n FROM t ORDER BY n") == [1] * 9 + [2] * 9


CONSUMER = """
import asyncio, os, signal, sys, time
from message_hub import Hub, Receiver
from message_hub.testing import deliver

receiver = Receiver()

async def give_up():
    sys.exit(0)

async def block():
    print("blocking", flush=True)
    time.sleep(600)

def fork(message):
    if os.fork() == 0:
        sys.exit(7)
    return os.waitstatus_to_exitcode(os.wait()[1])

async def fork_async(message):
    return fork(message)

receiver.on("fork")(fork)
receiver.on("fork.async")(fork_async)

@receiver.on("exit")
async def exit_in_task(message):
    await asyncio.gather(give_up())

@receiver.on("block.*")
async def wait(message):
    if message.type == "block.idle":
        print("blocking", flush=True)
        await asyncio.sleep(600)
    await (asyncio.gather(block()) if message.type == "block.task" else block())

@receiver.on("ping")
async def ping(message):
    return await asyncio.wait_for(asyncio.sleep(0, "pong"), 60)

if sys.argv[1] == "wsgi":
    try:
        deliver(receiver, "exit", None)
    except RuntimeError:
        print(deliver(receiver, "ping", None))
else:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(3))
    Hub(sys.argv[1]).consume(receiver, shutdown_timeout=1)
"""


@pytest.fixture
def consumer(server, tmp_path):
    name = pull_service(server).service
    with Process([sys.executable, "-c", CONSUMER, name], tmp_path, os.environ | server.env) as process:
        process.name = name
        yield process


@pytest.mark.parametrize("message_type", ["fork", "fork.async"])
def test_a_forked_child_ends_with_its_handler(hub, consumer, message_type):
    assert hub.request(consumer.name, message_type, None, timeout=20) == 7


def test_an_exit_in_a_task_of_a_handler_fails_only_its_message(hub, consumer):
    [attempt] = ended(hub, hub.send(consumer.name, "exit", None, max_retries=0))["attempts"]
    assert attempt["response"].startswith("the handler raised RuntimeError ")
    assert hub.request(consumer.name, "ping", None, timeout=20) == "pong"


def test_an_exit_in_a_task_does_not_end_the_loop_of_wsgi_handlers():
    assert run(sys.executable, "-c", CONSUMER, "wsgi", timeout=20) == "pong"


@pytest.mark.parametrize("place", ["idle", "handler", "task"])
def test_the_exit_of_a_signal_handler_ends_a_consumer(hub, consumer, place):
    sent = hub.send(consumer.name, f"block.{place}", None, max_retries=0)
    consumer.expect("blocking")
    consumer.terminate()
    assert consumer.wait(20) == 3
    assert "cut off" in ended(hub, sent)["attempts"][0]["response"]


def test_ctrl_c_ends_a_consumer_that_has_its_own_sigterm_handler(hub, consumer):
    hub.send(consumer.name, "block.idle", None)
    consumer.expect("blocking")
    consumer.send_signal(signal.SIGINT)
    assert consumer.wait(20) == -signal.SIGINT
