"""Measures how one tenant affects the others: `python bench_tenants.py SUBJECT COUNT [SETTING...]`.

- `flood`: how long after it is due another tenant's new, delayed, retried or replayed message is handed out,
  behind COUNT messages of one tenant, with push and with pull.
- `failing`: the rate of four tenants beside one with COUNT messages that get 500, 503 or no response.

COUNT is a multiple of 1,000.
"""

import json
import queue
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.server import ThreadingHTTPServer
from pathlib import Path

import httpx

from relays import node
from support import http_server, until

BATCH = 1_000
WORKERS = 32
HANDLER_SECONDS = 0.2
DELAY_SECONDS = 2
TIMEOUT_SECONDS = 3
RATE_SECONDS = 10

# All workers connect at once.
ThreadingHTTPServer.request_queue_size = 4 * WORKERS
subject, count, settings = sys.argv[1], int(sys.argv[2]), sys.argv[3:]


def call(method, path, body=None):
    response = http.request(method, f"/api/v1/{path}", json=body)
    assert response.is_success, response.text
    return response.json() if response.content else None


def message(target, tenant, **fields):
    envelope = {"sender_service": "shop", "target_service": target, "message_type": "t"}
    return envelope | {"tenant": tenant, "content": tenant} | fields


def fill(target, tenants, total):
    batch = [message(target, tenants[number % len(tenants)]) for number in range(BATCH)]
    for _ in range(total // BATCH):
        call("POST", "messages/batch", {"messages": batch})


def register(name, url):
    delivery = {"max_concurrency": WORKERS, "timeout_ms": TIMEOUT_SECONDS * 1000, "body": "content"}
    service = {"url": url, "delivery": delivery} if url else {"delivery": {"mode": "pull"}}
    retry = {"base_ms": 1_000, "cap_ms": 1_000}
    call("POST", "services/register", {"name": name, "retry": retry} | service)


# --- A flood -----------------------------------------------------------------------------------------------


def consume(target, handle, stop):
    while not stop.is_set():
        for leased in call("POST", f"services/{target}/receive", {"max": 1, "wait_seconds": 1})["messages"]:
            status = handle(leased["content"])
            if status == 200:
                call("POST", "messages/ack", {"ids": [leased["id"]]})
            else:
                nack = {"attempt": leased["attempt"], "reject": status == 422}
                call("POST", f"messages/{leased['id']}/nack", nack)


def bench_flood(stack, target):
    arrivals, statuses = queue.Queue(), []

    def handle(tenant):
        if tenant == "flood":
            time.sleep(HANDLER_SECONDS)
            return 200
        arrivals.put(time.monotonic())
        return statuses.pop() if statuses else 200

    def send(**fields):
        return call("POST", "messages", message(target, "small", **fields))["id"]

    def report(kind, due):
        print(f"{target}, {kind}: {arrivals.get(timeout=60) - due:.2f} s")

    if target == "pushed":
        register(target, stack.enter_context(http_server(lambda *request: handle(json.loads(request[2])))))
    else:
        register(target, None)
        consumers, stop = stack.enter_context(ThreadPoolExecutor(WORKERS)), threading.Event()
        stack.callback(stop.set)
        for _ in range(WORKERS):
            consumers.submit(consume, target, handle, stop)
    fill(target, ["flood"], count)

    start = time.monotonic()
    send()
    report("new", start)

    start = time.monotonic()
    send(delay_seconds=DELAY_SECONDS)
    report("delayed", start + DELAY_SECONDS)

    statuses.append(500)
    send()
    report("retried, with a backoff of up to 1 s", arrivals.get(timeout=60))

    statuses.append(422)
    rejected = send()
    arrivals.get(timeout=60)
    until(lambda: call("GET", f"messages/{rejected}")["status"] == "dead_letter")
    start = time.monotonic()
    call("POST", f"dead-letters/{rejected}/replay")
    report("replayed", start)

    print(f"{target}, still waiting:", call("GET", f"services/{target}/flows")["items"][0]["waiting"])
    call("PUT", f"services/{target}/pause")


# --- A failing tenant --------------------------------------------------------------------------------------


def bench_failing(stack, failure):
    target = f"hooks-{failure or 'hangs'}"
    delivered = {"good": 0, "down": 0}
    repaired = threading.Event()

    def handle(_path, _headers, body):
        is_down = json.loads(body) == "down"
        if is_down and not repaired.is_set():
            time.sleep(0 if failure else 2 * TIMEOUT_SECONDS)
            return failure
        time.sleep(HANDLER_SECONDS)
        delivered["down" if is_down else "good"] += 1
        return 200

    def rate():
        before = delivered["good"]
        time.sleep(RATE_SECONDS)
        return (delivered["good"] - before) / RATE_SECONDS

    def is_paused():
        return any("waiting_for" in flow for flow in call("GET", f"services/{target}/flows")["items"])

    register(target, stack.enter_context(http_server(handle)))
    fill(target, list("abcd"), 15 * BATCH)
    time.sleep(5)
    alone = rate()

    fill(target, ["down"], count)
    until(is_paused)
    time.sleep(TIMEOUT_SECONDS)
    beside = rate()
    transitions = len(call("GET", f"circuit-breakers/{target}/events")["items"])

    repaired.set()
    start = time.monotonic()
    until(lambda: delivered["down"] > WORKERS, 120)
    print(f"{target}: {alone:.0f}/s alone, {beside:.0f}/s beside it, {transitions} changes of the breaker")
    print(f"{target}: resumed {time.monotonic() - start:.0f} s after the repair")
    call("PUT", f"services/{target}/pause")


with ExitStack() as stack:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    hub = stack.enter_context(node(folder, "targets.allowed=127.0.0.0/8", *settings))
    http = httpx.Client(base_url=hub.env["MESSAGE_HUB_URL"], timeout=60)
    if subject == "flood":
        for target in ("pushed", "pulled"):
            bench_flood(stack, target)
    else:
        for failure in (500, 503, None):
            bench_failing(stack, failure)
