"""Measures how background work affects other calls: `python bench_background.py SUBJECT COUNT [SETTING...]`.

- `jobs`: runs each kind of job on COUNT messages at the highest rate, beside 50 sends a second.
- `workers`: lets the fan-out, the saga driver and the retention work on COUNT messages or sagas, beside the
  same sends.
- `snapshot`: counts the blocks that PostgreSQL reads for a message, before and behind a snapshot with COUNT
  ended messages. Needs the setting `postgres.url`, with a server that has `pg_stat_statements` and that
  nothing else uses.

COUNT is a multiple of 1,000.
"""

import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import httpx
import psycopg

from relays import node
from support import http_server, until

BATCH = 1_000
MAX_RATE = 10_000
SENDS_PER_SECOND = 50
SAMPLE = 1_000
RETENTION_SECONDS = 20
BLOCKS_BY_STATEMENT = (
    "SELECT shared_blks_hit + shared_blks_read, calls, query FROM pg_stat_statements ORDER BY 1 DESC"
)

subject, count, settings = sys.argv[1], int(sys.argv[2]), sys.argv[3:]
if subject == "workers":
    settings.append(f"messages.retention={RETENTION_SECONDS}s")


def call(method, path, body=None):
    response = http.request(method, f"/api/v1/{path}", json=body)
    assert response.is_success, response.text
    return response.json() if response.content else None


def message(target, **fields):
    return {"sender_service": "shop", "target_service": target, "message_type": "t", "content": 1} | fields


def fill(target, total, make=lambda number: {}):
    for first in range(0, total, BATCH):
        call(
            "POST", "messages/batch", {"messages": [message(target, **make(first + n)) for n in range(BATCH)]}
        )


def take(target, most=100, wait=0):
    return call("POST", f"services/{target}/receive", {"max": most, "wait_seconds": wait})["messages"]


def drain(target):
    while taken := take(target):
        call("POST", "messages/ack", {"ids": [one["id"] for one in taken]})


def is_empty(target):
    return not call("GET", f"messages?target_service={target}&status=pending&limit=1")["items"]


# --- Jobs --------------------------------------------------------------------------------------------------


def timed_send():
    start = time.monotonic()
    status = http.post("/api/v1/messages", json=message("live")).status_code
    return time.monotonic() - start, status


def cpu_seconds():
    return sum(map(int, Path(f"/proc/{hub.pid}/stat").read_text().split()[13:15])) / 100


def measure(title, work):
    start, cpu, sends = time.monotonic(), cpu_seconds(), []
    with ThreadPoolExecutor(200) as threads:
        working = threads.submit(work)
        while not working.done():
            sends.append(threads.submit(timed_send))
            time.sleep(1 / SENDS_PER_SECOND)
        took, cpu = time.monotonic() - start, cpu_seconds() - cpu

    times = sorted(send.result()[0] for send in sends)
    statuses = dict(Counter(send.result()[1] for send in sends))
    p99 = times[int(0.99 * (len(times) - 1))] * 1000
    print(f"{title}: {working.result()} in {took:.1f} s, hub CPU {cpu:.1f} s; p99 {p99:.0f} ms, {statuses}")


def await_job(path, job_id):
    while (job := call("GET", f"{path}/{job_id}"))["status"] == "running":
        time.sleep(0.2)
    return job["done"]


def run_job(path, action, **selector):
    job = {"action": action, "filter": selector, "rate_per_second": MAX_RATE}
    measure(action, lambda: await_job(path, call("POST", path, job)["id"]))


def reject_all(target):
    def reject(leased):
        call("POST", f"messages/{leased['id']}/nack", {"attempt": leased["attempt"], "reject": True})

    with ThreadPoolExecutor(16) as threads:
        while taken := take(target):
            list(threads.map(reject, taken))


def backfill():
    subscription = {"since": "2020-01-01T00:00:00Z", "rate_per_second": MAX_RATE}
    job = call("PUT", "topics/events/subscriptions/late", subscription)["backfill"]["job"]
    return await_job("messages/jobs", job)


def bench_jobs():
    for name in ("live", "bulk", "late"):
        call("POST", "services/register", {"name": name, "delivery": {"mode": "pull"}})
    measure("no job", lambda: time.sleep(20))

    fill("bulk", count)
    run_job("messages/jobs", "cancel", service="bulk")
    run_job("messages/jobs", "resend", service="bulk", status="cancelled")
    reject_all("bulk")
    run_job("dead-letters/jobs", "replay", service="bulk")
    reject_all("bulk")
    run_job("dead-letters/jobs", "discard", service="bulk")
    run_job("messages/jobs", "erase", service="bulk")

    call("PUT", "topics/events")
    fill("events", count)
    until(lambda: is_empty("events"), 600)
    measure("backfill", backfill)


# --- Workers -----------------------------------------------------------------------------------------------


def start_saga(_):
    step = {"target_service": "steps", "action": {"message_type": "t", "content": 1}}
    call("POST", "sagas", {"sender_service": "shop", "steps": [step | {"name": name} for name in "ab"]})


def complete_sagas():
    while call("GET", "sagas?status=running&limit=1")["items"]:
        drain("steps")
    return count


def fan_out():
    call("PUT", "services/events/resume")
    until(lambda: is_empty("events"), 600)
    return count


def await_deletion():
    until(lambda: not call("GET", "messages?target_service=bulk&limit=1")["items"], 600)
    return count


def bench_workers():
    for name in ("live", "bulk", "steps", "first", "second"):
        call("POST", "services/register", {"name": name, "delivery": {"mode": "pull"}})
    measure("no work", lambda: time.sleep(20))

    fill("bulk", count)
    expires_at = time.monotonic() + RETENTION_SECONDS
    run_job("messages/jobs", "cancel", service="bulk")
    time.sleep(max(0, expires_at - time.monotonic()))
    measure("retention", await_deletion)

    call("PUT", "topics/events")
    for name in ("first", "second"):
        call("PUT", f"topics/events/subscriptions/{name}")
    call("PUT", "services/events/pause")
    fill("events", count)
    measure("fan-out", fan_out)

    with ThreadPoolExecutor(32) as threads:
        list(threads.map(start_saga, range(count)))
    measure("sagas", complete_sagas)


# --- An old snapshot ---------------------------------------------------------------------------------------


def pass_one(target, **fields):
    sent = call("POST", "messages", message(target, **fields))["id"]
    if target != "pushed":
        assert [one["id"] for one in take(target, 1, 10)] == [sent]
        call("POST", "messages/ack", {"ids": [sent]})


def print_blocks(database, title):
    """The polls that run meanwhile count, too."""
    for target, keys in (("pushed", 0), ("pulled", 0), ("ordered", SAMPLE), ("ordered", 1)):
        database.execute("SELECT pg_stat_statements_reset()")
        start = time.monotonic()
        for number in range(SAMPLE):
            pass_one(target, **({"ordering_key": f"sample-{number % keys}"} if keys else {}))
        rate = SAMPLE / (time.monotonic() - start)

        statements = database.execute(BLOCKS_BY_STATEMENT).fetchall()
        total = sum(blocks for blocks, _, _ in statements)
        print(f"{title}, {target}, {keys} keys: {total // SAMPLE} blocks for a message, at {rate:.0f}/s")
        for blocks, calls, query in statements[:3]:
            print(f"    {blocks // SAMPLE} in {calls} calls of {' '.join(query.split())[:100]}")


def bench_snapshot(stack):
    url = dict(setting.split("=", 1) for setting in settings)["postgres.url"]
    database = stack.enter_context(psycopg.connect(url, autocommit=True))
    database.execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements")
    receiver = stack.enter_context(http_server(lambda *request: 200))
    call("POST", "services/register", {"name": "pushed", "instances": [{"url": receiver}]})
    for name in ("pulled", "ordered"):
        call("POST", "services/register", {"name": name, "delivery": {"mode": "pull"}})
    print_blocks(database, "usually")

    holder = stack.enter_context(psycopg.connect(url, application_name="report"))
    holder.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    for _ in range(count // BATCH):
        fill("pushed", BATCH)
        fill("pulled", BATCH)
        fill("ordered", BATCH, lambda number: {"ordering_key": str(number)})
        drain("pulled")
        drain("ordered")
    until(lambda: is_empty("pushed"), 600)

    print_blocks(database, f"behind {count} of each")
    print([finding["explanation"] for finding in call("GET", "overview")["findings"]])


with ExitStack() as stack:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    hub = stack.enter_context(node(folder, "targets.allowed=127.0.0.0/8", *settings))
    limits = httpx.Limits(max_keepalive_connections=None)
    http = httpx.Client(base_url=hub.env["MESSAGE_HUB_URL"], timeout=60, limits=limits)
    if subject == "jobs":
        bench_jobs()
    elif subject == "workers":
        bench_workers()
    else:
        bench_snapshot(stack)
