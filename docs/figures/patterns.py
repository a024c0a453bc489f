"""Measures the patterns and failover on loopback."""

from .generators import bench, steady
from .options import Options
from .postgres import database
from .table import Row, table

PATTERNS = {
    "messages": "single messages, pushed",
    "pull": "single messages, received and acked in batches",
    "batch --pull": "messages sent, received and acked in batches of 100",
    "topic --targets 5": "deliveries to five subscribers together",
    "ordered": "deliveries with 1,000 keys",
    "transactions": "commits with two participants",
    "sagas": "completed sagas of three steps",
}
COUNTERS = {"transactions": "committed_per_s", "sagas": "accepted_per_s"}


def rates(options: Options) -> str:
    def rate(subject: str, flags: str) -> float:
        return float(steady(options, f"{subject} {flags}", 3)[COUNTERS.get(subject, "delivered_per_s")])

    rows: list[Row] = [
        [f"`{subject}`", counts, rate(subject, "--nodes 1"), rate(subject, "--nodes 3")]
        for subject, counts in PATTERNS.items()
    ]
    if options.database_url:
        with database(options.database_url) as url:
            measured = rate("messages", f"--nodes 1 --database-url {url}")
        rows.append(["`messages --database-url URL`", "single messages, with PostgreSQL", measured, ""])
    return table(["subject", "counts, in a second", "one node", "three nodes"], rows)


def failover(options: Options) -> str:
    rows: list[Row] = []
    for event, flag in [("the leader's process dies", ""), ("the leader hangs", "--freeze")]:
        gap = bench(options, f"failover --group messages --kills {1 if options.quick else 5} {flag}")["gap"]
        rows.append([event, gap["p50_ms"], gap["max_ms"]])
    return table(["time until the next write after", "median, ms", "longest, ms"], rows)
