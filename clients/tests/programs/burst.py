"""Sends numbers from eight workers until the file `stop` exists, like burst.mjs: `burst.py sync|async`."""

import asyncio
import itertools
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from message_hub import AsyncHub, Hub

target = os.environ["SERVICE"]
numbers = itertools.count()


def work(hub):
    while not Path("stop").exists():
        number = next(numbers)
        os.write(1, f"sent {number} {hub.send(target, 'number', number)}\n".encode())


async def work_async(hub):
    while not Path("stop").exists():
        number = next(numbers)
        print(f"sent {number} {await hub.send(target, 'number', number)}", flush=True)


async def main():
    async with AsyncHub("burst", timeout=120) as hub:
        await asyncio.gather(*map(work_async, [hub] * 8))


if sys.argv[1] == "async":
    asyncio.run(main())
else:
    with Hub("burst", timeout=120) as hub, ThreadPoolExecutor(8) as pool:
        list(pool.map(work, [hub] * 8))
