"""The service that the tests run, like service.mjs: `service.py asgi|wsgi|pull|pull-async`."""

import asyncio
import itertools
import os
import signal
import socket
import sys
import time
from contextlib import contextmanager
from copy import copy
from dataclasses import asdict
from pathlib import Path

from message_hub import AsyncHub, Hub, Participant, PostgresDatabase, Receiver, Reject, Retry, SQLiteDatabase

mode = sys.argv[1]
hub = Hub(os.environ["SERVICE"])
if url := os.environ.get("POSTGRES"):
    import psycopg

    database = PostgresDatabase(lambda: psycopg.connect(url))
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
receiver = Receiver(secret=os.environ["SECRETS"].split(), database=database, participant=participant)
calls = itertools.count(1)
receiver.on("describe*")(lambda message: asdict(message) | {"call": next(calls)})
receiver.on("large")(lambda message: "x" * 70_000)
receiver.on("reject")(lambda message: Reject("no thanks"))
receiver.on("recover")(lambda message: [branch.transaction_id for branch in participant.recover(hub)])
receiver.on("prune")(lambda message: database.prune())


@receiver.on("echo")
async def echo(message):
    return message.content


@receiver.on("fail-once")
def fail_once(message):
    if message.attempt == 1:
        raise {"retry": Retry(), "later": Retry(after=1), "bug": StopIteration("password")}[message.content]
    return message.attempt


def job(message):
    say(f"started {message.content}")
    while not Path(message.content).exists():
        time.sleep(0.02)


async def async_job(message):
    say(f"started {message.content}")
    while not Path(message.content).exists():
        await asyncio.sleep(0.02)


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
    asyncio.run(AsyncHub(hub.service).consume(receiver, **options))
