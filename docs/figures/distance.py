"""Measures each pattern with a delay between the nodes, and with a delay to PostgreSQL."""

import time
from statistics import mean

from .generators import steady
from .hub import SERVICE, Hub, message, start_hub
from .link import Link
from .options import Options
from .orders import encode, orders
from .postgres import database
from .receiver import Receiver, start_receiver
from .table import table

BETWEEN_NODES_MS = 30
TO_POSTGRES_MS = 5


def measure(options: Options) -> str:
    header, columns = [""], []
    with start_receiver(options.receiver) as receiver:
        for program in options.hubs:
            with start_hub(program.path, 3, receiver, Link(BETWEEN_NODES_MS)) as hub:
                header.append(f"{BETWEEN_NODES_MS} ms between nodes: {program.name}")
                columns.append(patterns(options, hub, receiver))
        if options.database_url:
            for program in options.hubs:
                with (
                    database(options.database_url, Link(TO_POSTGRES_MS)) as url,
                    start_hub(program.path, 1, receiver, database_url=url) as hub,
                ):
                    header.append(f"{TO_POSTGRES_MS} ms to PostgreSQL: {program.name}")
                    columns.append(patterns(options, hub, receiver))
    return table(header, ([name, *(column[name] for column in columns)] for name in columns[0]))


def patterns(options: Options, hub: Hub, receiver: Receiver) -> dict[str, float]:
    def median_ms(subject: str, *stages: str) -> float:
        report = steady(options, f"{subject} --clients 1 --targets 1 --url {hub.url} --token {hub.token}", 3)
        return float(sum(report[stage]["p50_ms"] for stage in stages))

    # At these rates, a request does not queue behind the delivery of the one before.
    return {
        "a send, ms": median_ms("messages --rate 7", "accept"),
        "a request and its reply, ms": median_ms("reply", "accept"),
        "the next message of a key, ms": next_of_key_ms(hub, receiver, 20 if options.quick else 100),
        "a publication to its subscriber, ms": median_ms("topic --rate 4", "accept", "delivery"),
        "a saga of three steps, ms": median_ms("sagas", "accept"),
        "messages of 64 KB accepted, MB a second": megabytes_a_second(hub, options.seconds(4)),
    }


def next_of_key_ms(hub: Hub, receiver: Receiver, count: int) -> float:
    """Times a backlog. `bench ordered` would keep sending, and its writes would delay the deliveries."""
    before = receiver.count()
    hub.call("POST", "messages/batch", {"messages": [message({}) | {"ordering_key": "one"}] * count})
    receiver.wait_for(before + 1)
    began = time.monotonic()
    receiver.wait_for(before + count)
    return (time.monotonic() - began) / (count - 1) * 1000


def megabytes_a_second(hub: Hub, seconds: int) -> float:
    hub.call("PUT", f"services/{SERVICE}/pause")
    contents = orders(65_536)
    load = hub.load(contents, seconds)
    return load.accepted * mean(len(encode(content)) for content in contents) / load.seconds / 1e6
