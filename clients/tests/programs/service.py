"""The service that the tests run, like service.mjs: `service.py asgi|wsgi|pull|pull-async`."""

import asyncio
import itertools
import os
import signal
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from copy import copy
from dataclasses import asdict
from datetime import timedelta
from functools import cache
from pathlib import Path

from message_hub import (
    NO_TENANT,
    AsyncHub,
    Hub,
    Participant,
    PostgresDatabase,
    Receiver,
    Reject,
    Retry,
    Snooze,
    SQLiteDatabase,
    outgoing,
)

mode = sys.argv[1]


@cache
def announce():
    say("calling the hub")


def token():
    announce()
    if Path("token-fails").exists():
        say("token failed")
        raise OSError("no token")
    return "expired" if Path("token-expired").exists() else os.environ["MESSAGE_HUB_TOKEN"]


hub = Hub(os.environ["SERVICE"], token=token)
if url := os.environ.get("POSTGRES"):
    from psycopg_pool import ConnectionPool

    database = PostgresDatabase(
        ConnectionPool(url, min_size=1, max_size=3, open=True, kwargs={"autocommit": True}).connection
    )
else:
    database = SQLiteDatabase("service.db")


def say(text):
    os.write(1, f"{text}\n".encode())


def step(name):
    def run(branch, db):
        db.execute(f"INSERT INTO effects VALUES ('{name}')")
        if name == "prepare" and branch.own_metadata.get("refuse"):
            raise Reject("refused")
        if name == "commit" and Path("commit-fails").exists():
            say("commit failed")
            raise Retry()

    return run


participant = Participant(database, prepare=step("prepare"), commit=step("commit"), abort=step("abort"))
timeout = float(os.environ.get("TIMEOUT", 0)) or None
receiver = Receiver(
    secret=os.environ["SECRETS"].split(), database=database, participant=participant, handler_timeout=timeout
)
calls = itertools.count(1)
receiver.on("describe*")(lambda message: asdict(message) | {"call": next(calls)})
receiver.on("large")(lambda message: "x" * 70_000)
receiver.on("not-json")(lambda message: {1})
receiver.on("read-reply")(lambda message: message.saga.replies[message.content])
receiver.on("ignore")(lambda message: None)
receiver.on("generator")(lambda message: (step for step in range(3)))
receiver.on("error")(lambda message: OSError())
receiver.on("reject")(lambda message: Reject("no thanks"))
receiver.on("recover")(lambda message: [branch.transaction_id for branch in participant.recover(hub)])
receiver.on("prune")(lambda message: database.prune())
receiver.on("prune-with-hub")(lambda message: database.prune(timedelta(0), hub=hub))


@receiver.on("echo")
async def echo(message):
    return message.content


@receiver.on("fail-once")
def fail_once(message):
    if message.attempt == 1:
        raise {"retry": Retry(), "later": Retry(after=1), "bug": StopIteration("password")}[message.content]
    return message.attempt


@receiver.on("postpone")
def postpone(message):
    raise Retry(after=240, only_this=message.content)


@receiver.on("snooze-twice")
def snooze_twice(message):
    if message.attempt <= 2:
        raise Snooze(after=1)


def job(message):
    say(f"started {message.content}")
    # The SDK must not take the return that follows for success.
    with suppress(Exception):
        while not Path(message.content).exists():
            message.raise_if_aborted()
            time.sleep(0.02)
    say(f"left {message.content}")


async def async_job(message):
    say(f"started {message.content}")
    with suppress(Exception, asyncio.CancelledError):
        while not Path(message.content).exists():
            message.raise_if_aborted()
            await asyncio.sleep(0.02)
    say(f"left {message.content}")


receiver.on("job")(async_job if mode == "pull-async" else job)


@receiver.on("once")
@database.once
def once(message, db):
    db.execute("INSERT INTO effects VALUES ('once')")
    return Retry() if message.content == "fail" else os.getpid()


@receiver.on("step")
@database.once
def saga_step(message, db):
    saga = message.saga
    db.execute(f"INSERT INTO effects VALUES ('{saga.phase} {saga.replies.get(saga.step, '-')}')")
    return {"refuse": Reject("sold out"), "fail": Retry()}.get(message.content, message.content)


@receiver.on("outbox")
def with_outbox(message):
    point = message.content["at"]

    @contextmanager
    def dying_commit():
        with database.transaction() as db:
            yield db
            die_if(point == "held")
        die_if(point == "committed")

    dying = copy(database)
    dying.transaction = dying_commit
    with dying.outbox(hub) as (db, outbox):
        db.execute("INSERT INTO effects VALUES ('outbox')")
        for number in (1, 2):
            outbox.send(message.content["target"], "number", number, ordering_key="k")
        if point == "error":
            raise Reject("error")


def effect(db, name):
    db.execute(f"INSERT INTO effects VALUES ('{name}')")


@receiver.on("nested")
@database.once
def nested(message, _):
    with suppress(KeyError), database.transaction():
        with database.outbox(hub) as (db, outbox):
            effect(db, "undone")
            outbox.send(message.content, "undone", None)
        raise KeyError
    with database.outbox(hub) as (db, outbox):
        effect(db, "order")
        outbox.send(message.content, "mail", None, idempotency_key=message.id)
    return Retry() if message.attempt == 1 else None


@receiver.on("own-commit")
@database.once
def own_commit(message, db):
    effect(db, "order")
    db.execute(message.content)
    return Retry() if message.attempt == 1 else None


@receiver.on("swallow")
def swallow(message):
    with database.transaction() as db:
        effect(db, "before")
        with suppress(Exception):
            db.execute(message.content)
        with suppress(Exception):
            effect(db, "after")


@receiver.on("straggler")
def straggler(message):
    with suppress(KeyError), database.transaction() as db:
        cursor = db.cursor()
        raise KeyError
    with ThreadPoolExecutor() as threads:
        return [threads.submit(effect, late, "late").exception() is not None for late in (db, cursor)]


@receiver.on("slow")
def slow(message):
    try:
        with database.transaction() as db:
            effect(db, "slow")
            time.sleep(timeout + 1)
    finally:
        say("left slow")


@receiver.on("manual")
def manual(message):
    with hub.outbox() as outbox, suppress(KeyError), database.transaction() as db:
        outbox.send(message.content["target"], "mail", None)
        db.execute(f"INSERT INTO hub_outbox (message_id) VALUES ('{outbox.hold()[0]}')")
        if message.content["fail"]:
            raise KeyError


@receiver.on("transfer")
@database.once
def transfer(message, db):
    effect(db, f"debit {message.content}")
    with database.outbox(hub) as (_, outbox):
        outbox.send(hub.service, "credit", message.content)
    time.sleep(0.1)


receiver.on("credit")(database.once(lambda message, db: effect(db, f"credit {message.content}")))


def one_step(target, message_type, content=1):
    action = {"message_type": message_type, "content": content}
    return [{"name": "a", "target_service": target, "action": action}]


def make_call(client, target, way, content):
    match way:
        case "publish":
            return client.publish(f"{target}.events", way, content)
        case "batch":
            return client.send_batch([{"target_service": target, "message_type": way, "content": content}])
        case "saga":
            return client.start_saga(one_step(target, way, content))
    return getattr(client, way)(target, way, content)


def scripted_end(message):
    ends = message.content["ends"][message.attempt - 1 :]
    return {"retry": Retry(after=0), "snooze": Snooze(after=1)}[ends[0]] if ends else None


def script(message):
    """Makes all its calls at once, and then ends as the script says for this attempt."""
    target, calls = message.content["target"], message.content["calls"]
    with ThreadPoolExecutor() as threads:
        made = [threads.submit(copy_context().run, make_call, hub, target, **call) for call in calls]
    for call in made:
        call.result()
    return scripted_end(message)


async def async_script(message):
    target, calls = message.content["target"], message.content["calls"]
    async with AsyncHub(hub.service) as client:
        await asyncio.gather(*(make_call(client, target, **call) for call in calls))
    return scripted_end(message)


receiver.on("script")(async_script if mode == "pull-async" else script)


@receiver.on("send-after-failure")
def send_after_failure(message):
    threading.Timer(0.2, copy_context().run, [hub.send, message.content, "send", 7]).start()
    raise Retry()


@receiver.on("forward")
def forward(message):
    target, tenant = message.content["target"], message.content["tenant"]
    if tenant == "NO_TENANT":
        tenant = NO_TENANT
    hub.send(target, "send", 1, tenant=tenant)
    hub.publish(f"{target}.events", "publish", 1, tenant=tenant)
    hub.request(target, "request", 1, tenant=tenant)
    hub.send_batch([{"target_service": target, "message_type": "batch", "content": 1, "tenant": tenant}])
    hub.start_saga(one_step(target, "saga"), tenant=tenant)

    with hub.transaction() as transaction:
        transaction.enlist(target)
        transaction.send(target, "transaction", 1, tenant=tenant)

    with database.outbox(hub) as (db, outbox):
        outbox.send(target, "held", 1, tenant=tenant)
        outgoing(db).send(target, "table", 1, tenant=tenant)
        outgoing(db).start_saga(one_step(target, "table-saga"), tenant=tenant)


@receiver.on("forward-with-key")
async def forward_with_key(message):
    target = message.content
    item = {"target_service": target, "message_type": "batch", "content": 1}

    async with AsyncHub(hub.service) as client:
        async with client.transaction(idempotency_key=f"transaction-{target}") as transaction:
            transaction.send(target, "transaction", 1)
        return {
            "send": await client.send(target, "send", 1, idempotency_key=f"send-{target}"),
            "batch": await client.send_batch([item], idempotency_key=f"batch-{target}"),
            "saga": await client.start_saga(one_step(target, "saga"), idempotency_key=f"saga-{target}"),
        }


def die_if(condition):
    if condition:
        os.kill(os.getpid(), signal.SIGKILL)


options = {"lease_seconds": int(os.environ["LEASE"]), "shutdown_timeout": 6, "concurrency": 3}
if mode == "asgi":
    import uvicorn
    from starlette.applications import Starlette

    app = Starlette()
    app.mount("/hub", receiver.asgi())
    listener = socket.create_server(("127.0.0.1", 0))
    say(f"port {listener.getsockname()[1]}")
    uvicorn.Server(uvicorn.Config(app, log_level="warning")).run([listener])
elif mode == "wsgi":
    from werkzeug.serving import make_server

    server = make_server("127.0.0.1", 0, receiver.wsgi(), threaded=True)
    say(f"port {server.port}")
    server.serve_forever()
elif mode == "pull":
    hub.consume(receiver, **options)
else:
    asyncio.run(AsyncHub(hub.service, token=token).consume(receiver, **options))
