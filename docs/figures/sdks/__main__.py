"""Measures each client and work with each server in turn: `python -m docs.figures.sdks --help`."""

import logging
import signal
from collections import defaultdict
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from statistics import median
from tempfile import NamedTemporaryFile
from urllib.parse import urlsplit

from ..link import Link
from ..orders import encode, orders
from ..table import Row, table
from . import servers
from .options import Client, Options, Work, parse_options
from .trial import Trial, run_client

BACKLOG_MESSAGES = 50_000
BACKLOG_BYTES = 250_000_000
RABBITMQ = "RabbitMQ"
HEADER = [
    "client",
    "work",
    "server",
    "messages a second",
    "to RabbitMQ's",
    "client's processor time for a message, µs",
    "consumer's peak memory, MiB",
]


def main() -> None:
    options = parse_options()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    for library in ["httpx", "pika"]:
        logging.getLogger(library).setLevel(logging.WARNING)
    # An exception stops the servers and removes their data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    rows: list[Row] = []
    for client in options.clients:
        for work in options.works:
            rows += summarise(client, work, compare(options, client, work))
    print(table(HEADER, rows))


def compare(options: Options, client: Client, work: Work) -> dict[str, list[Trial]]:
    contents = orders(options.size)
    count = 0 if work.callers else min(BACKLOG_MESSAGES, BACKLOG_BYTES // options.size)
    backlog = [contents[number % len(contents)] for number in range(count)]
    trials = defaultdict(list)

    def measure(name: str, server: AbstractContextManager[dict[str, str]], command: str, sdks: Path) -> None:
        with server as variables, NamedTemporaryFile() as file, ExitStack() as stack:
            # A consumer's memory must not include the contents.
            Path(file.name).write_bytes(encode(contents if work.callers else []))
            variables |= {"CONTENTS": file.name, "CALLERS": str(work.callers)}
            if options.round_trip_ms:
                variables["URL"] = at_a_distance(stack, variables["URL"], options.round_trip_ms)
            trial = run_client(command, sdks, variables, options.seconds, count)
        logging.info(
            "%s, %s, %s: %.0f a second, %.0f µs", client.name, work.name, name, trial.rate, trial.cpu_us
        )
        trials[name].append(trial)

    for _ in range(options.rounds):
        for sdks in options.sdks:
            measure(f"hub: {sdks.name}", servers.hub(options, backlog), client.hub, sdks)
        if options.rabbitmq_url and client.rabbitmq:
            queue = servers.rabbitmq(options.rabbitmq_url, backlog)
            measure(RABBITMQ, queue, client.rabbitmq, options.sdks[0])
    return trials


def at_a_distance(stack: ExitStack, url: str, round_trip_ms: float) -> str:
    address = urlsplit(url).netloc.rpartition("@")[2]
    return url.replace(address, stack.enter_context(Link(round_trip_ms).proxy(address)))


def summarise(client: Client, work: Work, trials: dict[str, list[Trial]]) -> list[Row]:
    rates = {server: median(one.rate for one in rounds) for server, rounds in trials.items()}
    return [
        [
            client.name,
            work.name,
            server,
            rates[server],
            f"{rates[server] / rates[RABBITMQ]:.2f}" if RABBITMQ in rates else "",
            median(one.cpu_us for one in rounds),
            "" if work.callers else max(one.peak_mib for one in rounds),
        ]
        for server, rounds in trials.items()
    ]


if __name__ == "__main__":
    main()
