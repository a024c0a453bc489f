"""For `gunicorn --preload`: it calls the hub at import, and then in each worker."""

import asyncio
import os

from message_hub import AsyncHub, Hub, Receiver

hub, async_hub = Hub("web"), AsyncHub("web")
hub.call("GET", "/cluster")
asyncio.run(async_hub.call("GET", "/cluster"))

receiver = Receiver(secret=os.environ["SECRET"])
receiver.on("sync")(lambda message: hub.request(os.environ["ECHO"], "echo", message.content))


@receiver.on("async")
async def forward(message):
    return await async_hub.request(os.environ["ECHO"], "echo", message.content)


app = receiver.wsgi()
