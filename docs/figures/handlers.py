"""Measures the rate against the handler's time, with one generator and one receiver for all programs."""

import logging
import time
from dataclasses import dataclass
from functools import cache

from . import chart
from .hub import start_hub
from .options import Options, Program
from .orders import orders
from .processes import cpu_seconds, peak_mib
from .receiver import start_receiver
from .restate import start_restate
from .table import Row, table

HANDLER_MS = [0, 20, 200, 2000]


@dataclass
class Trial:
    rate: float
    p99_ms: float
    cpu_us: float
    peak_mib: float


# Both sections show one node with instant handlers, and must agree.
@cache
def trial(options: Options, program: Program, nodes: int, handler_ms: int) -> Trial:
    start = start_restate if program == options.restate else start_hub
    contents = orders(256)
    with (
        start_receiver(options.receiver, handler_ms) as receiver,
        start(program.path, nodes, receiver) as cluster,
    ):
        # Slow start needs more than ten rounds of calls to reach thousands at a time.
        warm_up = cluster.load(contents, options.seconds(2 + 15 * handler_ms // 1000))
        if handler_ms == 0:
            receiver.wait_for(warm_up.accepted)

        before, cpu_before, began = receiver.count(), sum(map(cpu_seconds, cluster.pids)), time.monotonic()
        load = cluster.load(contents, options.seconds(12) + handler_ms // 1000)
        # The backlog of a slow handler could take an hour.
        if handler_ms == 0:
            receiver.wait_for(warm_up.accepted + load.accepted)
        result = Trial(
            rate=(receiver.count() - before) / (time.monotonic() - began),
            p99_ms=load.p99_ms,
            cpu_us=(sum(map(cpu_seconds, cluster.pids)) - cpu_before) / load.accepted * 1e6,
            peak_mib=max(map(peak_mib, cluster.pids)),
        )
    logging.info("%s, %d nodes, %d ms: %.0f a second", program.name, nodes, handler_ms, result.rate)
    return result


def instant(options: Options) -> str:
    rows: list[Row] = []
    for nodes, label in [(1, "one node"), (3, "three nodes")]:
        trials = [trial(options, program, nodes, 0) for program in options.programs]
        rows += [
            [f"**{label}**: messages a second", *(one.rate for one in trials)],
            ["p99 of the responses, ms", *(one.p99_ms for one in trials)],
            ["processor time for a message, µs", *(one.cpu_us for one in trials)],
            ["peak memory of a node, MiB", *(one.peak_mib for one in trials)],
        ]
    return table(["", *(program.name for program in options.programs)], rows)


def by_time(options: Options) -> str:
    names = [program.name for program in options.programs]
    rates = {ms: [trial(options, program, 1, ms).rate for program in options.programs] for ms in HANDLER_MS}
    chart.draw(options.chart, names, rates)
    return table(
        ["handler's time", *names, f"peak memory of {options.program.name}, MiB"],
        ([f"{ms:,} ms", *rates[ms], trial(options, options.program, 1, ms).peak_mib] for ms in HANDLER_MS),
    )
