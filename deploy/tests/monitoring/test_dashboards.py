"""Every panel of every dashboard shows something of a loaded cluster, also of each node by itself."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from conftest import Scene
from hub import ROOT, until

GRAFANA = ROOT / "deploy" / "grafana"
DASHBOARDS = sorted((GRAFANA / "dashboards").glob("*.json"), key=lambda path: path.name)
# What only the leader shows, or what all nodes agree on: the same whichever node you look at.
OF_THE_CLUSTER = (
    "hub_service_backlog_messages",
    "hub_service_due_messages",
    "hub_service_oldest_due_seconds",
    "hub_service_dead_letters",
    "hub_breaker_state",
    "hub_transactions_in_doubt",
    "hub_transactions_total",
    "hub_transaction_stuck_branches",
    "hub_held_message_oldest_undecided_seconds",
    "hub_raft_follower_lag_entries",
    "hub_rabbitmq_queue_",
    "hub_topic_",
    "hub_sagas_open",
    "hub_sagas_waiting",
    "ALERTS",
)


def queries(dashboard: dict[str, Any]) -> list[tuple[str, str]]:
    """Title and query of every panel."""
    panels = [panel for panel in dashboard["panels"] if panel["type"] != "row"]
    return [(panel["title"], target["expr"]) for panel in panels for target in panel["targets"]]


def filled(expression: str, node: str, namespace: str = "") -> str:
    """A query as Grafana sends it. A variable without values is empty."""
    expression = expression.replace("$__rate_interval", "30s").replace("$service", ".*")
    return expression.replace("$node", node).replace("$namespace", namespace)


@pytest.mark.parametrize("path", DASHBOARDS, ids=lambda path: path.stem)
def test_every_panel_shows_something(path: Path, embedded: Scene, production: Scene) -> None:
    for title, query in queries(json.loads(path.read_text())):
        follows = "$node" in query or any(name in query for name in OF_THE_CLUSTER)
        assert follows, f"{title} does not follow the chosen node"

        def is_shown(query: str = query) -> bool:
            return any(shows(scene, query) for scene in (embedded, production))

        until(f"{path.stem}, {title}: {query}", is_shown)


def shows(scene: Scene, query: str) -> bool:
    """Whether a query finds something, for all nodes together and for each of them."""
    chosen = [".*", *(node.rest for node in scene.nodes)]
    return all(scene.prometheus.query(filled(query, node)) for node in chosen)


def test_the_list_of_services_has_one_with_only_a_backlog(embedded: Scene) -> None:
    variables = json.loads((GRAFANA / "dashboards/services.json").read_text())["templating"]["list"]
    (query,) = (variable["query"]["query"] for variable in variables if variable["name"] == "service")
    match = {"match[]": filled(query, ".*").removeprefix("label_values(").removesuffix(", service)")}

    until("it is listed", lambda: "unpolled" in embedded.prometheus.ask("label/service/values", **match))
    assert not embedded.prometheus.query('hub_service_attempts_total{service="unpolled"} > 0')


def test_the_dashboards_are_provided() -> None:
    provided = yaml.safe_load((GRAFANA / "provisioning/dashboards/message-hub.yml").read_text())
    assert provided["providers"][0]["options"]["path"] == "/var/lib/grafana/dashboards"
    dashboards = [json.loads(path.read_text()) for path in DASHBOARDS]
    assert len({dashboard["uid"] for dashboard in dashboards}) == 4
    for dashboard in dashboards:
        names = [variable["name"] for variable in dashboard["templating"]["list"]]
        assert names[:3] == ["datasource", "namespace", "node"]
        assert len({panel["id"] for panel in dashboard["panels"]}) == len(dashboard["panels"])
        assert all(panel.get("description") for panel in dashboard["panels"] if panel["type"] != "row")
