"""Measures many scheduled messages and tenants: `python bench_backlog.py COUNT DELAY_SECONDS [SETTING...]`.

COUNT messages, a multiple of 1,000, all become due after the delay, which must be long enough to send them.
"""

import re
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import httpx

from relays import node

BATCH = 1_000
TENANTS = 100_000
CONSUMERS = 4

count, delay, settings = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]


def post(path, body):
    return http.post(f"/api/v1/{path}", json=body).raise_for_status().json()


def message(tenant, **fields):
    return {
        "sender_service": "shop",
        "target_service": "mail",
        "message_type": "t",
        "content": 1,
        "tenant": tenant,
    } | fields


def send_all(total, make):
    start = time.monotonic()
    for first in range(0, total, BATCH):
        results = post("messages/batch", {"messages": [make(first + index) for index in range(BATCH)]})[
            "results"
        ]
        assert all("id" in result for result in results), results[-1]
    return f"{total / (time.monotonic() - start):.0f} a second"


def take():
    ids = [one["id"] for one in post("services/mail/receive", {"max": 100})["messages"]]
    if ids:
        post("messages/ack", {"ids": ids})
    return ids


def drain():
    with ThreadPoolExecutor(CONSUMERS) as pool:
        return sum(pool.map(lambda _: sum(map(len, iter(take, []))), range(CONSUMERS)))


def median_ms(call):
    times = []
    for _ in range(50):
        start = time.monotonic()
        call()
        times.append(time.monotonic() - start)
    return f"{statistics.median(times) * 1000:.1f} ms"


def print_costs(title):
    overview = median_ms(lambda: http.get("/api/v1/overview").raise_for_status())
    metrics = median_ms(lambda: http.get("/metrics").raise_for_status())
    send = median_ms(lambda: post("messages", message("flood")))
    print(f"{title}: send {send}, overview {overview}, /metrics {metrics}")
    drain()


def memory():
    return re.search(r"RssAnon:\s*(.*)", Path(f"/proc/{hub.pid}/status").read_text())[1]


with tempfile.TemporaryDirectory() as folder, node(Path(folder), *settings) as hub:
    http = httpx.Client(base_url=hub.env["MESSAGE_HUB_URL"], timeout=60)
    post("services/register", {"name": "mail", "delivery": {"mode": "pull"}})

    for tenants in (1, TENANTS):
        rate = send_all(TENANTS, lambda number, tenants=tenants: message(str(number % tenants)))
        print(f"{TENANTS} messages of {tenants} tenants: {rate}, memory {memory()}")
        drain()
    print_costs("none scheduled")

    due_at = time.time() + delay
    reminder = message("flood", deliver_at=datetime.fromtimestamp(due_at, UTC).isoformat())
    print("scheduling:", send_all(count, lambda _: reminder))
    print_costs(f"{count} scheduled")
    assert time.time() < due_at, "the delay is too short"

    time.sleep(due_at + 5 - time.time())
    urgent = post("messages", message("small"))["id"]
    first = take()
    print(f"all due: another tenant's message is number {first.index(urgent) + 1}")
    print(f"delivered {len(first) - 1 + drain()} of {count}, memory {memory()}")
