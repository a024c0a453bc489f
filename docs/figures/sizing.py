"""Measures what the busiest node uses at fixed rates."""

from .generators import steady
from .options import Options
from .table import Row, table

RATES_BY_NODES = {1: [10, 1000, 3000], 3: [1000, 2000]}


def measure(options: Options) -> str:
    rows = [usage(options, nodes, rate) for nodes, rates in RATES_BY_NODES.items() for rate in rates]
    return table(["nodes", "messages a second", "cores", "memory, MiB", "written to disk, MB a second"], rows)


def usage(options: Options, nodes: int, rate: int) -> Row:
    report = steady(options, f"messages --nodes {nodes} --rate {rate}", 8)
    busiest = max(report["node_usage"], key=lambda node: node["cpu_s"])
    cores = busiest["cpu_s"] / report["seconds"]
    written = busiest["written_bytes"] / report["seconds"] / 1e6
    return [
        nodes,
        round(report["accepted_per_s"]),
        f"{cores:.2f}",
        busiest["rss_bytes"] >> 20,
        f"{written:.1f}",
    ]
