"""A real Prometheus with the files of deploy/prometheus, made faster for tests."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import urllib.parse
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from hub import ROOT, Node, get, until

FILES = ROOT / "deploy" / "prometheus"
PROMETHEUS = os.environ["PROMETHEUS_BIN"]
PROMTOOL = os.environ["PROMTOOL_BIN"]


def promtool(*arguments: str, text: str = "") -> tuple[bool, str]:
    """Whether it is content, and what it prints."""
    done = subprocess.run([PROMTOOL, *arguments], input=text, capture_output=True, text=True, check=False)
    return done.returncode == 0, done.stdout + done.stderr


def rules(name: str) -> list[dict[str, Any]]:
    """The rules of a file."""
    return [rule for group in yaml.safe_load((FILES / name).read_text())["groups"] for rule in group["rules"]]


def hurry(text: str) -> str:
    """The same rules, which fire within seconds and after a few entries or transactions."""
    text = re.sub(r"for: \d+m", "for: 2s", text)
    text = re.sub(r"\[(5|15)m\]", lambda found: f"[{int(found[1]) * 2}s]", text)
    text = re.sub(r"> 2000\b", "> 100", text).replace("> 100000", "> 5")
    # How long a message may wait, a sender take to decide, and a transaction keep its participants waiting.
    return re.sub(r"> (600|300)\b", "> 3", text)


@dataclass
class Prometheus:
    """A running one."""

    url: str

    def ask(self, path: str, **query: str) -> Any:  # noqa: ANN401 - JSON of any form
        status, text = get(f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(query)}")
        assert status == 200, f"{query}: {status} {text}"
        return json.loads(text)["data"]

    def query(self, expression: str) -> list[dict[str, Any]]:
        """What it finds now."""
        found: list[dict[str, Any]] = self.ask("query", query=expression)["result"]
        return found

    def firing(self) -> list[dict[str, str]]:
        """The labels of the alerts that fire."""
        return [alert["labels"] for alert in self.ask("alerts")["alerts"] if alert["state"] == "firing"]


def watching(folder: Path, nodes: list[Node], *, hurried: bool = True) -> AbstractContextManager[Prometheus]:
    """A Prometheus with the files of deploy/prometheus that has scraped these nodes."""
    config = yaml.safe_load((FILES / "prometheus.yml").read_text())
    config["scrape_configs"][0]["static_configs"][0]["targets"] = [node.rest for node in nodes]
    rule_files = {file.name: file.read_text() for file in FILES.glob("*.rules.yml")}
    return running(folder, config, rule_files, len(nodes), hurried=hurried)


@contextmanager
def running(
    folder: Path, config: dict[str, Any], rule_files: dict[str, str], targets: int, *, hurried: bool = True
) -> Iterator[Prometheus]:
    """A Prometheus that scrapes and evaluates every second, and has reached this many targets."""
    folder.mkdir(parents=True)
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    (folder / "prometheus.yml").write_text(yaml.safe_dump({**config, "global": intervals}))
    for name, text in rule_files.items():
        (folder / name).write_text(hurry(text) if hurried else text)
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    command = [PROMETHEUS, f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"]
    with (folder / "prometheus.log").open("wb") as log:
        process = subprocess.Popen([*command, f"--web.listen-address={address}"], stdout=log, stderr=log)
    try:
        prometheus = Prometheus(f"http://{address}")
        until("Prometheus is ready", lambda: get(f"{prometheus.url}/-/ready")[0] == 200)
        until("it has scraped all nodes", lambda: len(prometheus.query("up == 1")) == targets)
        yield prometheus
    finally:
        process.kill()
        process.wait()
