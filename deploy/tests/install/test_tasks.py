"""The justfile lists every task, and its scripts can be run."""

from __future__ import annotations

import os
import re
from pathlib import Path

from checkout import Checkout
from support import ROOT, run

SCRIPTS = {f".ci/{path.name}" for path in (ROOT / ".ci").iterdir() if path.is_file()}
# Only other scripts and the workflows call these.
HELPERS = {f".ci/{name}" for name in ("apt", "image", "program", "released", "runner", "setup", "tool")}
CALLED = set(re.findall(r"^    ((?:\.ci|deploy)/\S+)", (ROOT / "justfile").read_text(), re.M))


def test_every_script_but_the_helpers_is_a_task() -> None:
    assert SCRIPTS - CALLED == HELPERS


def test_every_script_is_executable() -> None:
    assert [script for script in SCRIPTS | CALLED if not os.access(ROOT / script, os.X_OK)] == []


def test_just_lists_the_tasks() -> None:
    assert re.search(r"^ +ci +# Run all", run(os.environ["JUST"]), re.M)


def test_a_task_passes_on_its_arguments_unchanged(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, "justfile")
    checkout.stand_in(".ci/clients", 'printf "[%s]" "$@"')

    assert checkout.sh(f"{os.environ['JUST']} clients -k 'a or b'") == "[-k][a or b]"
