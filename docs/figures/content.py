"""Measures the rate, and the bytes stored and replicated, against the size of the content."""

import gzip
import sqlite3
import time
from contextlib import closing
from statistics import mean

from .hub import Hub, start_hub
from .link import Link
from .options import Options, Program
from .orders import encode, orders
from .receiver import start_receiver
from .table import Row, table

SIZES = [256, 4096, 65_536]
FOLLOWERS = 2
# For the requests that wrk leaves open at its end, and for the slower follower.
SETTLE_SECONDS = 1


def measure(options: Options) -> str:
    rows: list[Row] = []
    for size in SIZES:
        contents = orders(size)
        original = mean(len(encode(content)) for content in contents)
        zipped = mean(len(gzip.compress(encode(content), compresslevel=1)) for content in contents)
        for program in options.hubs:
            rate, stored = rate_and_stored_bytes(options, program, contents)
            replicated = replicated_bytes(options, program, contents)
            rows.append([original, zipped, program.name, rate, stored, replicated])
    header = ["bytes of content", "with gzip", "program", "messages a second", "stored", "sent to a follower"]
    return table(header, rows)


def rate_and_stored_bytes(options: Options, program: Program, contents: list[object]) -> tuple[float, float]:
    with start_receiver(options.receiver) as receiver, start_hub(program.path, 1, receiver) as hub:
        empty, began = database_bytes(hub), time.monotonic()
        receiver.wait_for(hub.load(contents, options.seconds(5)).accepted)
        rate = receiver.count() / (time.monotonic() - began)
        time.sleep(SETTLE_SECONDS)
        return rate, (database_bytes(hub) - empty) / receiver.count()


def replicated_bytes(options: Options, program: Program, contents: list[object]) -> float:
    link = Link()
    with (
        start_receiver(options.receiver) as receiver,
        start_hub(program.path, 1 + FOLLOWERS, receiver, link) as hub,
    ):
        before = link.bytes
        receiver.wait_for(hub.load(contents, 1).accepted)
        time.sleep(SETTLE_SECONDS)
        return (link.bytes - before) / FOLLOWERS / receiver.count()


def database_bytes(hub: Hub) -> int:
    # A listing makes the database catch up with the log.
    hub.call("GET", "messages?limit=1")
    [wal] = hub.folder.rglob("*-wal")
    with closing(sqlite3.connect(f"{wal.as_uri().removesuffix('-wal')}?mode=ro", uri=True)) as database:
        [size] = database.execute(
            "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
        ).fetchone()
    return int(size)
