"""Measures `message-hub relay`: `python bench_relay.py DATABASE_URL ROWS`, with a database without tables."""

import json
import os
import random
import re
import sqlite3
import statistics
import subprocess
import sys
import time
from pathlib import Path

import psycopg

from message_hub.testing import HubServer

TARGETS = 10
LATENCY_SAMPLES = 50

url, rows = sys.argv[1], int(sys.argv[2])
is_postgres = url.startswith("postgres")
db = psycopg.connect(url) if is_postgres else sqlite3.connect(url, timeout=30)
command = ["message-hub", "relay", "--database", url]


def insert(count):
    messages = (
        {"target_service": f"t{number % TARGETS}", "message_type": "t", "content": "x" * 256}
        for number in range(count)
    )
    sql = f"INSERT INTO hub_outgoing (message) VALUES ({'%s' if is_postgres else '?'})"
    db.cursor().executemany(sql, ([json.dumps(message)] for message in messages))
    db.commit()


def seconds_until_empty():
    start = time.monotonic()
    while db.execute("SELECT max(id) FROM hub_outgoing").fetchone()[0]:
        db.commit()
        time.sleep(0.005)
    return time.monotonic() - start


schema = subprocess.check_output([*command, "--print-schema"], text=True)
if is_postgres:
    db.execute(schema)
else:
    db.executescript(f"PRAGMA journal_mode = WAL; {schema}")
insert(rows)

with HubServer() as server:
    for number in range(TARGETS):
        server.client(f"t{number}").register(delivery={"mode": "pull"})

    relay = subprocess.Popen(command, env=os.environ | server.env)
    try:
        print(f"{rows / seconds_until_empty():.0f} rows a second")
        print("peak memory:", re.search(r"VmHWM:\s*(.*)", Path(f"/proc/{relay.pid}/status").read_text())[1])

        latencies = []
        for _ in range(LATENCY_SAMPLES):
            time.sleep(random.uniform(0, 0.1))
            insert(1)
            latencies.append(seconds_until_empty() * 1000)
        print(f"idle: median {statistics.median(latencies):.0f} ms, slowest {max(latencies):.0f} ms")
    finally:
        relay.terminate()
