"""The Python SDK among forks, threads and event loops."""

import asyncio
import os
import signal
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import psycopg
import pytest

from message_hub import (
    AsyncHub,
    Hub,
    NotAcceptedError,
    Participant,
    PostgresDatabase,
    Receiver,
    SQLiteDatabase,
)
from message_hub._participant import Branch, BranchCall
from support import (
    PROJECT,
    SECRET,
    Process,
    effects,
    ended,
    http_server,
    program,
    pull_service,
    run,
    statuses,
    unique_name,
    until,
)


@pytest.fixture
def sqlite(tmp_path):
    return SQLiteDatabase(tmp_path / "db")


def test_each_worker_of_a_preloaded_gunicorn_gets_its_own_replies(server, hub, tmp_path):
    echo, receiver = pull_service(server).service, Receiver()
    receiver.on("echo")(lambda message: message.content)
    server.consume(echo, receiver)
    command = [
        "gunicorn",
        "--preload",
        "-w4",
        "-b127.0.0.1:0",
        f"--pythonpath={PROJECT}/programs",
        "preloaded:app",
    ]
    env = os.environ | server.env | {"SECRET": SECRET, "ECHO": echo, "HOME": str(tmp_path)}

    with Process(command, tmp_path, env) as gunicorn, ThreadPoolExecutor(8) as users:
        web = server.client(unique_name())
        web.register(
            gunicorn.expect(r"Listening at: (\S+)")[1], signing_secret=SECRET, delivery={"timeout_ms": 60_000}
        )
        replies = users.map(
            lambda user: hub.request(web.service, ("sync", "async")[user % 2], user, timeout=120), range(40)
        )
        assert list(replies) == list(range(40))
    assert len(statuses(hub, echo)) == 40


def test_handlers_return_their_connections_to_the_pool_of_django(server, hub, postgres, tmp_path):
    worker = pull_service(server).service
    sent = [hub.send(worker, "query", None, max_retries=0) for _ in range(20)]
    with program("django_worker", "python", tmp_path, SERVICE=worker, POSTGRES=postgres, **server.env):
        assert {ended(hub, one)["status"] for one in sent} == {"delivered"}


def test_a_lease_outlasts_a_handler_that_blocks_its_loop_and_its_executor(server, hub):
    worker, receiver, stop = pull_service(server).service, Receiver(), threading.Event()
    sent = hub.send(worker, "block", None, max_retries=0)

    @receiver.on("block")
    async def block(message):
        for _ in range(40):
            asyncio.get_running_loop().run_in_executor(None, stop.wait)
        hub.call("GET", f"/messages/{sent}?wait=9")
        stop.set()

    with Hub(worker, url=server.url.replace("127.0.0.1", "localhost"), token=server.token) as client:
        client.consume(receiver, lease_seconds=5, stop=stop)
    assert [attempt["outcome"] for attempt in ended(hub, sent)["attempts"]] == ["delivered"]


def test_a_handler_that_exits_or_forgets_an_await_fails_only_its_message(server, hub):
    worker, receiver = pull_service(server).service, Receiver()
    receiver.on("lazy")(lambda message: {"sent": (one for one in "ab")})
    receiver.on("exit")(lambda message: sys.exit(0))

    @receiver.on("async.*")
    async def fail(message):
        if message.type == "async.unawaited":
            work = asyncio.sleep(0)
            work.close()
            return work
        raise SystemExit if message.type == "async.exit" else asyncio.CancelledError

    server.consume(worker, receiver)
    for message_type in ("lazy", "exit", "async.exit", "async.cancelled", "async.unawaited"):
        [attempt] = ended(hub, hub.send(worker, message_type, None, max_retries=0))["attempts"]
        assert attempt["response"].startswith("the handler raised")


def test_a_handler_that_the_end_of_its_event_loop_cancels_is_not_acked(server, hub):
    worker, receiver, started = pull_service(server).service, Receiver(), asyncio.Event()
    sent = hub.send(worker, "job", None)

    @receiver.on("job")
    async def job(message):
        started.set()
        try:
            await asyncio.Future()
        except asyncio.CancelledError:
            return

    async def main():
        consumer = asyncio.create_task(AsyncHub(worker, url=server.url, token=server.token).consume(receiver))
        await started.wait()
        return consumer

    assert asyncio.run(main()).cancelled()
    assert "cut off" in hub.call("GET", f"/messages/{sent}")["attempts"][0]["response"]


def test_a_thread_that_has_timed_out_keeps_its_slot_and_its_work_counts(server, hub):
    worker, receiver = pull_service(server), Receiver(handler_timeout=1)
    finish, stop, runs = threading.Event(), threading.Event(), []
    receiver.on("job")(lambda message: runs.append(finish.wait(120)))
    sent = hub.send(worker.service, "job", None)
    threading.Thread(target=lambda: worker.consume(receiver, concurrency=1, stop=stop), daemon=True).start()

    until(lambda: statuses(hub, worker.service) == ["retrying"])
    assert hub.call("GET", f"/messages/{sent}?wait=3")["retry_count"] == 1
    finish.set()
    assert (ended(hub, sent)["status"], runs) == ("delivered", [True])
    stop.set()


def test_a_thread_that_hangs_does_not_keep_its_message_from_a_retry(server, hub):
    worker, receiver, finish = pull_service(server).service, Receiver(handler_timeout=2), threading.Event()
    receiver.on("job")(lambda message: message.attempt > 1 or finish.wait(120))
    server.consume(worker, receiver)
    assert ended(hub, hub.send(worker, "job", None, max_retries=1))["status"] == "delivered"
    finish.set()


@pytest.mark.parametrize("message_type", ["sync", "async"])
def test_an_idle_consumer_holds_no_message(server, hub, message_type):
    worker, receiver, seen = pull_service(server).service, Receiver(), []
    receiver.on("sync")(lambda message: seen.append(weakref.ref(message)))

    @receiver.on("async")
    async def note(message):
        seen.append(weakref.ref(message))

    server.consume(worker, receiver)
    hub.request(worker, message_type, None)
    until(lambda: seen[0]() is None, timeout=20)


def test_a_lasting_refusal_ends_a_consumer(server, hub):
    worker, receiver, tokens = pull_service(server).service, Receiver(), [server.token]
    receiver.on("revoke")(lambda message: tokens.append("revoked"))
    hub.send(worker, "revoke", None)
    with pytest.raises(NotAcceptedError) as failure:
        Hub(worker, url=server.url, token=lambda: tokens[-1], timeout=3).consume(receiver)
    assert failure.value.status == 401


def test_a_child_of_a_consumer_ends_on_sigterm():
    script = """
import os, signal
from message_hub._signals import stop_on_signal
with stop_on_signal():
    if os.fork() == 0:
        signal.raise_signal(signal.SIGTERM)
        os._exit(0)
    print(os.wait()[1])
"""
    assert int(run(sys.executable, "-c", script)) == signal.SIGTERM


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_participant_that_returns_a_coroutine_does_not_vote(sqlite):
    steps = dict.fromkeys(["prepare", "commit", "abort"], lambda *_: asyncio.sleep(0))
    participant = Participant(sqlite, **steps)
    with pytest.raises(TypeError, match="a coroutine is no result"):
        participant._answer(BranchCall("prepare", Branch("t", "b", {}, {}), 1, ""))


def test_the_implicit_commits_of_sqlite3_wait_for_the_end_of_the_block(sqlite):
    with sqlite.transaction() as db:
        db.executescript("CREATE TABLE t (n); INSERT INTO t VALUES (1)")

    with pytest.raises(KeyError), sqlite.transaction() as db:
        with db:
            db.executescript("INSERT INTO t VALUES (2)")
        raise KeyError

    with sqlite.transaction() as db:
        assert db.execute("SELECT n FROM t").fetchall() == [(1,)]


@pytest.mark.parametrize("is_nested", [False, True])
def test_leaving_a_generator_with_a_transaction_keeps_the_work_of_the_loop(sqlite, is_nested):
    def rows():
        with sqlite.transaction():
            yield from range(5)

    with sqlite.transaction() if is_nested else nullcontext():
        for _ in rows():
            with sqlite.transaction() as db:
                db.execute("CREATE TABLE effects AS SELECT 'kept' AS name")
            break

    with sqlite.transaction() as db:
        assert effects(db) == ["kept"]


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_the_rollback_exception_of_psycopg_ends_only_its_own_block(database, db):
    own = PostgresDatabase(lambda: psycopg.connect(database[1]["POSTGRES"]))
    with own.transaction() as outer:
        outer.execute("INSERT INTO effects VALUES ('outer')")
        with own.transaction() as inner:
            inner.execute(psycopg.sql.SQL("INSERT INTO effects VALUES ('inner'); COMMIT"))
            raise psycopg.Rollback
    assert effects(db) == ["outer"]


@pytest.mark.asyncio
async def test_sends_in_progress_outlive_the_close_of_an_async_client(server, target):
    async with AsyncHub(target.service, url=server.url, token=server.token) as hub:
        sends = [asyncio.create_task(hub.send(target.service, "t", number)) for number in range(100)]
        await asyncio.sleep(0)
    assert not any(send.done() for send in sends)

    assert len(set(await asyncio.gather(*sends))) == 100
    with pytest.raises(RuntimeError, match="the client is closed"):
        await hub.send(target.service, "t", "late")


def test_a_retry_outlives_the_close_of_a_blocking_client():
    statuses = iter([503, 204])

    with http_server(lambda *_: hub.close() or next(statuses)) as url:
        hub = Hub("shop", url=url, token="t")
        hub.call("POST", "/anything", 1)

        assert next(statuses, None) is None
        with pytest.raises(RuntimeError, match="the client is closed"):
            hub.call("POST", "/anything", 1)
