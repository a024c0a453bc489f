"""The scripts in .ci, where the history or a step fails them."""

from __future__ import annotations

import lzma
import re
from pathlib import Path

import pytest

from checkout import Checkout
from support import ROOT

(COMMIT,) = re.findall(r"^commit=(\w+)", (ROOT / ".ci/released").read_text(), re.M)


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    """Without history, as from a ZIP file."""
    scripts = [f".ci/{name}" for name in ("kind", "program", "released", "run", "setup", "test")]
    checkout = Checkout(tmp_path, "Cargo.toml", ".ci/lib/parts.sh", *scripts)
    checkout.env |= {"HUB_LONG": "", "CI": "", "CARGO_TARGET_DIR": ""}
    checkout.stand_in(
        "cargo", """if [ "$1" = metadata ]; then echo '{"target_directory":"'$PWD'/target"}'; fi"""
    )
    for program in ("cargo-nextest", "cc", "tinyproxy", "deploy/servers"):
        checkout.stand_in(program)
    return checkout


def test_without_history_the_setup_lets_the_other_tests_run(checkout: Checkout) -> None:
    assert "work in a full 'git clone'" in checkout.sh("bash .ci/setup released 2>&1")


def test_a_release_that_fails_otherwise_fails_the_setup(checkout: Checkout) -> None:
    checkout.sh("MESSAGE_HUB_RELEASED=missing bash .ci/setup released", expect=1)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("bash .ci/test power_cut", "dev --lib --bins --test * power_cut"),
        ("bash .ci/test --test cluster", "dev --test cluster"),
        ("HUB_LONG=1 bash .ci/test", "long --lib --bins --test *"),
    ],
)
def test_all_tiers_run_unless_one_is_named(checkout: Checkout, command: str, expected: str) -> None:
    checkout.sh(command)
    assert checkout.calls("cargo-nextest") == [f"nextest run --workspace --locked --cargo-profile {expected}"]


def test_a_lint_error_ends_the_run_before_anything_is_built(checkout: Checkout) -> None:
    for script in (".ci/monitoring", ".ci/deploy", ".ci/clients"):
        checkout.stand_in(script)
    checkout.stand_in(".ci/lint", "exit 7")

    checkout.sh("bash .ci/run", expect=7)

    assert checkout.calls("cargo") == []


def test_a_ci_machine_keeps_only_dependencies_and_tools_outside_the_checkout(checkout: Checkout) -> None:
    for script in (".ci/monitoring", ".ci/deploy", ".ci/clients"):
        checkout.stand_in(script)
    checkout.stand_in(".ci/lint", 'echo "linting in $CARGO_TARGET_DIR with $HUB_CACHE"; exit 7')

    output = checkout.sh("CI=true XDG_CACHE_HOME=/kept bash .ci/run", expect=7)

    assert "linting in /kept/message-hub/target with /kept/message-hub/tools" in output
    assert checkout.calls("cargo") == ["clean --workspace --locked"]


@pytest.mark.parametrize("arguments", ["", "source deploy"])
def test_a_shallow_clone_is_told_what_to_fetch(checkout: Checkout, arguments: str) -> None:
    checkout.sh("""
        git init --quiet
        git -c user.name=test -c user.email=test@example.com commit --no-gpg-sign --allow-empty -m only
        git rev-parse HEAD >.git/shallow
    """)
    assert "git fetch --unshallow" in checkout.sh(f"bash .ci/released {arguments}", expect=3)


def test_a_packed_release_needs_no_history(checkout: Checkout, tmp_path: Path) -> None:
    (tmp_path / COMMIT).mkdir()
    (tmp_path / COMMIT / "message-hub.xz").write_bytes(lzma.compress(b"#!/bin/sh\necho released\n"))
    checkout.env["MESSAGE_HUB_RELEASES"] = str(tmp_path)

    assert checkout.sh('"$(bash .ci/released)"') == "released\n"


@pytest.mark.parametrize("code", [0, 1])
def test_the_kind_cluster_is_deleted_however_the_tests_end(checkout: Checkout, code: int) -> None:
    checkout.stand_in(".ci/tool", "echo kind")
    checkout.stand_in(".ci/released", "echo 0.0.1")
    checkout.stand_in(".ci/kubernetes", f"exit {code}")
    checkout.stand_in("docker", "cat >/dev/null")
    checkout.stand_in("kind")

    checkout.sh("bash .ci/kind -k rollout", expect=code)

    create, load, delete = checkout.calls("kind")
    cluster = create.split()[3]
    assert load.endswith(" message-hub-kind:0.0.1")
    assert checkout.calls(".ci/kubernetes") == [f"kind-{cluster} message-hub-kind -k rollout"]
    assert delete == f"delete cluster --name {cluster}"
