"""A FastStream application that knows only RabbitMQ. It serves STOCK, and asks PRICES."""

import asyncio
import os

from faststream.rabbit import RabbitBroker, RabbitQueue

broker = RabbitBroker(os.environ["BROKER"])


@broker.subscriber(RabbitQueue(os.environ["STOCK"], durable=True))
async def stock(sku: str):
    return {"sku": sku, "count": 3}


async def main():
    await broker.start()
    for request in [{"sku": "a"}, "01234", None]:
        reply = await broker.request(request, os.environ["PRICES"], timeout=120)
        print(f"reply {await reply.decode()!r}", flush=True)
    await broker.publish(queue=os.environ["PRICES"])
    await asyncio.Event().wait()


asyncio.run(main())
