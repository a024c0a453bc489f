"""The rules are sound, each alert is tested, and the runbook explains it with commands that exist."""

from __future__ import annotations

import re
import shlex
import subprocess
from itertools import takewhile
from pathlib import Path

import yaml

from hub import PROGRAM, ROOT
from prometheus import FILES, promtool, rules

HERE = Path(__file__).parent
ALERTS = [rule["alert"] for rule in rules("alerts.rules.yml")]
RUNBOOK = (ROOT / "docs" / "runbook.md").read_text()


def test_files_are_sound() -> None:
    content, said = promtool("check", "config", str(FILES / "prometheus.yml"))
    assert content, said
    assert f"{len(ALERTS)} rules found" in said


def test_each_alert_fires_when_it_should() -> None:
    content, said = promtool("test", "rules", *map(str, HERE.glob("*alerts.test.yml")))
    assert content, said


def test_each_alert_has_a_test_that_fires_it_and_one_that_does_not() -> None:
    tests = yaml.safe_load((HERE / "alerts.test.yml").read_text())["tests"]
    cases = [case for test in tests for case in test["alert_rule_test"]]
    assert {case["alertname"] for case in cases if case["exp_alerts"]} == set(ALERTS)
    assert {case["alertname"] for case in cases if not case["exp_alerts"]} == set(ALERTS)


def test_every_aggregation_keeps_the_namespace() -> None:
    for rule in rules("alerts.rules.yml") + rules("recording.rules.yml"):
        assert not re.search(r"(?<!:)\b(sum|min|max|avg|count)\b(?! by \(namespace\b)", rule["expr"]), rule


def test_each_alert_has_its_section_in_the_runbook() -> None:
    assert re.findall(r"^## (\w+)$", RUNBOOK, re.MULTILINE) == ALERTS
    linked = set(re.findall(r"\]\(#(\w+)\)", RUNBOOK))
    assert linked <= {alert.lower() for alert in ALERTS}


def test_the_commands_of_the_runbook_exist() -> None:
    lines = set(re.findall(r"^(message-hub .+)$", RUNBOOK, re.MULTILINE))
    lines |= set(re.findall(r"`(message-hub [^`]+)`", RUNBOOK))
    assert len(lines) > 15
    for line in lines:
        words = shlex.split(line)[1:]
        names = takewhile(re.compile(r"[a-z][a-z-]*$").match, words)
        shown = subprocess.run([PROGRAM, *names, "--help"], capture_output=True, text=True, check=False)
        assert shown.returncode == 0, f"{line}: {shown.stderr}"
        for flag in (word for word in words if word.startswith("--")):
            assert flag in shown.stdout, f"{line}: there is no {flag}"
