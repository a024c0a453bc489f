"""Sends from CALLERS callers, or consumes if there are none: `client.py async|blocking|rabbitmq`.

It prints how many messages are done every 20 ms, until it is killed.
"""

import asyncio
import itertools
import json
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from multiprocessing.pool import ThreadPool
from pathlib import Path

from message_hub import AsyncHub, Hub, Receiver

URL, NAME, CALLERS = os.environ["URL"], os.environ["NAME"], int(os.environ["CALLERS"])
contents = itertools.cycle(json.loads(Path(os.environ["CONTENTS"]).read_bytes()))
lock = threading.Lock()
done = 0


def count(_: object) -> None:
    global done
    with lock:
        done += 1


def report() -> None:
    while True:
        print(done, flush=True)
        time.sleep(0.02)


async def send_from_tasks(send: Callable[[object], Awaitable[object]]) -> None:
    async def caller() -> None:
        for content in contents:
            count(await send(content))

    await asyncio.gather(*(caller() for _ in range(CALLERS)))


async def use_async_hub() -> None:
    hub, receiver = AsyncHub(NAME, url=URL), Receiver()

    async def handle(message: object) -> None:
        count(message)

    if CALLERS:
        await send_from_tasks(lambda content: hub.send(NAME, "order", content))
    else:
        receiver.on("order")(handle)
        await hub.consume(receiver)


def use_blocking_hub() -> None:
    hub, receiver = Hub(NAME, url=URL), Receiver()

    def caller(_: int) -> None:
        for content in contents:
            count(hub.send(NAME, "order", content))

    if CALLERS:
        # The first error ends the process, because the threads of this pool are daemons.
        with ThreadPool(CALLERS) as threads:
            list(threads.imap_unordered(caller, range(CALLERS)))
    else:
        receiver.on("order")(count)
        hub.consume(receiver)


async def use_rabbitmq() -> None:
    import aio_pika

    channel = await (await aio_pika.connect(URL)).channel()

    async def send(content: object) -> None:
        message = aio_pika.Message(json.dumps(content).encode(), delivery_mode=2)
        await channel.default_exchange.publish(message, NAME)

    async def handle(message: aio_pika.abc.AbstractIncomingMessage) -> None:
        count(json.loads(message.body))
        await message.ack()

    if CALLERS:
        await send_from_tasks(send)
    else:
        await channel.set_qos(prefetch_count=int(os.environ["PREFETCH"]))
        await (await channel.get_queue(NAME)).consume(handle)
        await asyncio.Event().wait()


if __name__ == "__main__":
    threading.Thread(target=report, daemon=True).start()
    if sys.argv[1] == "blocking":
        use_blocking_hub()
    else:
        asyncio.run(use_async_hub() if sys.argv[1] == "async" else use_rabbitmq())
