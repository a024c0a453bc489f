"""The query of docs/autoscaling.md gives an autoscaler one number: what workers have or could take."""

from __future__ import annotations

import json
import re

import yaml

from conftest import Scene
from hub import ROOT, Sender, command, until
from prometheus import Prometheus


def documented_query() -> str:
    (manifest,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/autoscaling.md").read_text(), re.DOTALL)
    (trigger,) = yaml.safe_load(manifest)["spec"]["triggers"]
    return str(trigger["metadata"]["query"])


def wait_for_value(prometheus: Prometheus, query: str, wanted: int) -> None:
    def values() -> list[float]:
        return [float(found["value"][1]) for found in prometheus.query(query)]

    until(f"{query} is {wanted}", lambda: values() == [wanted], limit=60)


def test_the_query_counts_due_and_leased_messages_from_zero_and_back(embedded: Scene) -> None:
    node, prometheus = embedded.nodes[0], embedded.prometheus
    due = documented_query()
    backlog = 'max(hub_service_backlog_messages{service="render"})'

    command(node, "services", "register", "render", "--mode", "pull")
    wait_for_value(prometheus, due, 0)

    sender = Sender(node)
    for delay in [86_400] * 53 + [None] * 7:
        assert sender.send("render", delay_seconds=delay) == 202
    wait_for_value(prometheus, backlog, 60)
    wait_for_value(prometheus, due, 7)

    received = command(node, "messages", "receive", "render", "--max=7", "--lease=5m", "--output=json")
    failed, *running = (message["id"] for message in json.loads(received)["messages"])
    command(node, "messages", "nack", failed, "--attempt", "1", "--delay", "1h")
    wait_for_value(prometheus, due, 6)

    for message_id in running:
        command(node, "messages", "ack", message_id)
    wait_for_value(prometheus, due, 0)
