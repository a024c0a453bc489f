"""A consumer without a database, like worker.mjs: `worker.py sync|async`. A shutdown cuts its jobs off."""

import asyncio
import os
import sys
import time

from message_hub import AsyncHub, Hub, Receiver, Reject, Retry, Snooze

is_async = sys.argv[1] == "async"
receiver = Receiver()


def on(message_type, handler):
    async def async_handler(message):
        return handler(message)

    receiver.on(message_type)(async_handler if is_async else handler)


def job(message):
    os.write(1, f"started {message.id}\n".encode())
    time.sleep(message.content)


async def async_job(message):
    os.write(1, f"started {message.id}\n".encode())
    await asyncio.sleep(message.content)


on("ignore", lambda message: None)
on("echo", lambda message: message.content)
on("reject", lambda message: Reject("no thanks"))
on("postpone", lambda message: Retry(after=240, only_this=True))
on("snooze", lambda message: Snooze(after=240))
receiver.on("job")(async_job if is_async else job)

options = {
    "concurrency": int(os.environ["CONCURRENCY"]),
    "lease_seconds": int(os.environ["LEASE"]),
    "shutdown_timeout": 0.001,
}
if is_async:
    asyncio.run(AsyncHub(os.environ["SERVICE"]).consume(receiver, **options))
else:
    Hub(os.environ["SERVICE"]).consume(receiver, **options)
