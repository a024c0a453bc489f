"""docs/metrics.md describes exactly what nodes print, names are as Prometheus asks, and old names stay."""

from __future__ import annotations

import re
import time
from pathlib import Path

from conftest import Scene
from hub import ROOT, Node
from prometheus import promtool

# Of each metric its type and labels, by name.
Metrics = dict[str, tuple[str, frozenset[str]]]
SAMPLE = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)


def printed(nodes: list[Node]) -> Metrics:
    """What these nodes show of the hub."""
    found: Metrics = {}
    for node in nodes:
        text = node.metrics()
        labels: dict[str, set[str]] = {}
        for name, pairs, _ in SAMPLE.findall(text):
            labels.setdefault(name, set()).update(re.findall(r"(\w+)=\"", pairs))
        for name, kind in re.findall(r"^# TYPE (hub_\w+) (\w+)$", text, re.MULTILINE):
            sample = f"{name}_count" if kind == "histogram" else name
            found[name] = (kind, frozenset(labels[sample]))
    return found


def table(text: str) -> Metrics:
    """The metrics in tables of Markdown: name, type, labels."""
    rows = re.findall(r"^\| `(hub_\w+)` \| (\w+) \| ([^|]*)\|", text, re.MULTILINE)
    return {name: (kind, frozenset(re.findall(r"`(\w+)`", labels))) for name, kind, labels in rows}


DOCUMENTED = table((ROOT / "docs" / "metrics.md").read_text())
RELEASED = table((Path(__file__).parent / "released.md").read_text())


def test_every_metric_is_documented_as_nodes_print_it(embedded: Scene, production: Scene) -> None:
    found = printed([*embedded.nodes, *production.nodes])
    assert found == {name: DOCUMENTED.get(name) for name in found}
    # The rest appears with an event that did not happen here; then it is in the source.
    source = "".join(
        path.read_text()
        for crate in ("*", "node/*", "support/*")
        for path in ROOT.glob(f"{crate}/src/**/*.rs")
    )
    for name in DOCUMENTED.keys() - found.keys():
        short = re.sub(r"^hub_(raft|rabbitmq)_", "", name)
        assert f'"{name}"' in source or f'"{short}"' in source, f"no program prints {name}"
    assert len(found) > len(DOCUMENTED) * 0.8


def test_metrics_of_the_released_version_stay(embedded: Scene, production: Scene) -> None:
    found = printed([*embedded.nodes, *production.nodes])
    assert {name: found.get(name) for name in RELEASED} == RELEASED


def test_new_names_are_as_prometheus_asks(embedded: Scene, production: Scene) -> None:
    for node in [*embedded.nodes, *production.nodes]:
        _, said = promtool("check", "metrics", text=node.metrics())
        wrong = [line for line in said.splitlines() if line.split(" ")[0] not in RELEASED]
        assert not wrong, wrong


def test_counters_only_grow(embedded: Scene) -> None:
    def counters(node: Node) -> dict[tuple[str, str], float]:
        text = node.metrics()
        names = set(re.findall(r"^# TYPE (\w+) counter$", text, re.MULTILINE))
        return {(name, labels): float(value) for name, labels, value in SAMPLE.findall(text) if name in names}

    before = [counters(node) for node in embedded.nodes]
    time.sleep(1)
    for node, old in zip(embedded.nodes, before, strict=True):
        new = counters(node)
        smaller = {counter for counter, value in old.items() if new.get(counter, -1) < value}
        assert not smaller
        assert new != old
