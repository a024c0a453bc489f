"""The command line."""

import argparse
from dataclasses import dataclass
from pathlib import Path

from ..options import executable


@dataclass(frozen=True)
class Client:
    """Its commands run in a folder that `install` has made."""

    name: str
    hub: str
    rabbitmq: str | None = None


@dataclass(frozen=True)
class Work:
    name: str
    callers: int


CLIENTS = {
    "python": Client("Python", "venv/bin/python client.py async", "venv/bin/python client.py rabbitmq"),
    "blocking": Client("blocking Python", "venv/bin/python client.py blocking"),
    "node": Client("Node.js", "node client.mjs hub", "node client.mjs rabbitmq"),
    "go": Client("Go", "./client"),
}
WORKS = {"one": Work("one caller", 1), "many": Work("64 callers", 64), "drain": Work("one consumer", 0)}
SIZES = {"256B": 256, "4KB": 4096, "64KB": 65_536, "1MB": 1_000_000}


@dataclass(frozen=True)
class Options:
    program: Path
    sdks: list[Path]
    rabbitmq_url: str | None
    database_url: str | None
    nodes: int
    round_trip_ms: float
    size: int
    rounds: int
    seconds: float
    clients: list[Client]
    works: list[Work]


def parse_options() -> Options:
    description = "Measures what one process gets through an SDK, beside the usual clients of RabbitMQ."
    parser = argparse.ArgumentParser("figures.sdks", description=description)
    add = parser.add_argument
    add("program", type=executable, help="the message-hub to measure")
    add("sdks", type=Path, nargs="+", help="a folder that docs/figures/sdks/install has made, or several")
    add("--rabbitmq-url", metavar="URL", help="a RabbitMQ, with its port; queues are created there")
    add("--database-url", metavar="URL", help="PostgreSQL as the hub's store; databases are created there")
    add("--nodes", type=int, choices=[1, 3], default=1, help="of the hub; the client calls the leader")
    add("--round-trip-ms", type=float, default=0, metavar="MS", help="added between client and server")
    add("--size", choices=SIZES, default="256B", help="of the content; default: 256B")
    add("--rounds", type=int, default=3, help="each figure is the median of so many; default: 3")
    add("--seconds", type=float, default=3, help="of one measurement; default: 3")
    add("--clients", nargs="+", choices=CLIENTS, default=CLIENTS, help="default: all")
    add("--works", nargs="+", choices=WORKS, default=WORKS, help="default: all")
    given = parser.parse_args()
    return Options(
        program=given.program,
        sdks=[folder.resolve() for folder in given.sdks],
        rabbitmq_url=given.rabbitmq_url,
        database_url=given.database_url,
        nodes=given.nodes,
        round_trip_ms=given.round_trip_ms,
        size=SIZES[given.size],
        rounds=given.rounds,
        seconds=given.seconds,
        clients=[CLIENTS[name] for name in given.clients],
        works=[WORKS[name] for name in given.works],
    )
