"""Makes the calls that its messages describe, like caller.mjs: `caller.py sync|async`.

The reply to a message is the outcome of its call. It prints a line for each attempt.
"""

import asyncio
import os
import signal
import sys
import threading
from concurrent.futures import Future
from functools import cache
from queue import SimpleQueue

from message_hub import AsyncHub, Hub, NotAcceptedError, Receiver, UnknownOutcomeError

SERVICE = os.environ["SERVICE"]
is_async = sys.argv[1] == "async"
receiver = Receiver()
lock = threading.Lock()
# Only the main thread can be interrupted.
for_main_thread = SimpleQueue()
cancellable_tasks = []


def token():
    os.write(1, b"attempt\n")
    return os.environ["MESSAGE_HUB_TOKEN"]


@cache
def client(url, timeout):
    return (AsyncHub if is_async else Hub)(SERVICE, url=url, token=token, timeout=timeout)


def start(call):
    with lock:
        hub = client(call["url"], call["timeout"])
    options = {name: call[name] for name in ("idempotency_key", "ordering_key") if name in call}
    if "topic" in call:
        return hub.publish(call["topic"], "t", call["content"], **options)
    return hub.send(call["target"], "t", call["content"], **options)


def outcome(get_id):
    try:
        return {"id": get_id()}
    except NotAcceptedError as error:
        return {"error": "not accepted", "code": error.code}
    except UnknownOutcomeError:
        return {"error": "unknown outcome"}
    except (KeyboardInterrupt, asyncio.CancelledError):
        return {"error": "cancelled"}


def call_blocking(message):
    if not message.content.get("cancellable"):
        return outcome(lambda: start(message.content))
    result = Future()
    for_main_thread.put((message.content, result))
    return result.result()


async def call_async(message):
    task = asyncio.create_task(start(message.content))
    if message.content.get("cancellable"):
        cancellable_tasks.append(task)
    await asyncio.wait([task])
    return outcome(task.result)


def cancel_blocking(_):
    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)


async def cancel_async(_):
    cancellable_tasks.pop().cancel()


@receiver.on("call-in-child")
def call_in_child(message):
    if child := os.fork():
        return {"exit_code": os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])}
    try:
        asyncio.run(start(message.content)) if is_async else start(message.content)
        os._exit(0)
    finally:
        os._exit(1)


def call_in_main_thread():
    call, result = for_main_thread.get()
    result.set_result(outcome(lambda: start(call)))


receiver.on("call")(call_async if is_async else call_blocking)
receiver.on("cancel")(cancel_async if is_async else cancel_blocking)

print("ready", flush=True)
if is_async:
    asyncio.run(AsyncHub(SERVICE).consume(receiver, concurrency=50))
else:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    options = {"concurrency": 50, "stop": threading.Event()}
    threading.Thread(target=Hub(SERVICE).consume, args=[receiver], kwargs=options, daemon=True).start()
    while True:
        call_in_main_thread()
