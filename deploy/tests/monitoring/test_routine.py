"""The routine operations of the manual fire no alert. Prometheus has the rules as they are shipped."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from conftest import register
from hub import CALM, PROGRAM, ROOT, SECRET_KEY, Node, Service, cluster, command, until
from prometheus import watching


@contextmanager
def without_alerts(folder: Path, program: str = PROGRAM) -> Iterator[list[Node]]:
    """A cluster with traffic, which has had no alert and no failover at the end."""
    with cluster(folder, [CALM] * 3, program) as nodes:
        register(nodes[0], {"story": Service()})
        tick = ("--every", "1s", "--sender", "story", "--target", "story", "--type", "tick")
        command(nodes[0], "schedules", "set", "tick", *tick)

        with watching(folder / "prometheus", nodes, hurried=False) as prometheus:
            yield nodes

            # The rules are evaluated each second, so by then they have seen all of the work.
            scraped = f"count(timestamp(up) > {time.time() + 3} and up == 1) == {len(nodes)}"
            until("all nodes are scraped again", lambda: prometheus.query(scraped))
            until("no alert is pending", lambda: not prometheus.ask("alerts")["alerts"])

            assert prometheus.query("max_over_time(hub_raft_leader_changes_total[1h]) > 0")
            assert prometheus.query("max_over_time(hub_raft_failovers_total[1h]) > 0") == []
            assert prometheus.query('max_over_time(ALERTS{alertstate="firing"}[1h])') == []


def restart_in_turn(nodes: list[Node], **environment: str) -> None:
    """Each node leads when it stops, which makes the most changes of the leader."""
    for number, node in enumerate(nodes, 1):
        if not node.leads():
            command(node, "cluster", "transfer-leader", "--group", "control", "--to", str(number))

        node.stop()
        node.program, node.environment = PROGRAM, {**CALM, **environment}
        node.start()
        until("it is ready", node.is_ready)


@pytest.mark.extended
def test_a_backup_and_a_rolling_restart_fire_no_alert(tmp_path: Path) -> None:
    with without_alerts(tmp_path) as nodes:
        command(nodes[0], "backup", "save", str(tmp_path / "hub.backup"))
        restart_in_turn(nodes)


@pytest.mark.long
def test_an_upgrade_fires_no_alert(tmp_path: Path) -> None:
    released = subprocess.check_output([ROOT / ".ci/released"], text=True).strip()

    with without_alerts(tmp_path, released) as nodes:
        restart_in_turn(nodes)
        command(nodes[0], "cluster", "upgrade", "--finish")


@pytest.mark.long
def test_a_key_rotation_fires_no_alert(tmp_path: Path) -> None:
    new_key = f"new: {SECRET_KEY}"

    with without_alerts(tmp_path) as nodes:
        restart_in_turn(nodes, OTHER_SECRET_KEY=new_key)
        restart_in_turn(nodes, SECRET_KEY=new_key, OTHER_SECRET_KEY=SECRET_KEY)
        restart_in_turn(nodes, SECRET_KEY=new_key)


@pytest.mark.long
def test_draining_each_node_fires_no_alert(tmp_path: Path) -> None:
    with without_alerts(tmp_path) as nodes:
        for node in nodes:
            command(node, "cluster", "drain")
            command(node, "cluster", "undrain")
            until("it is ready", node.is_ready)
