"""The program under test as an image."""

from __future__ import annotations

import os
import shutil
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import NO_DISK_PERCENTAGE, NOTICES, ROOT, run


@pytest.fixture(scope="session")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The program without its debug information, alone in a folder."""
    path = tmp_path_factory.mktemp("program") / "message-hub"
    run("strip", "-o", path, os.environ["MESSAGE_HUB_BIN"])
    return path


@pytest.fixture(scope="session")
def notices() -> str:
    """The third-party notices of the program."""
    return run(ROOT / "deploy/packages/notices.py")


@pytest.fixture(scope="session")
def base() -> Iterator[str]:
    """Stands for `debian:trixie-slim` where no registry is reached; removed at the end.

    Each node in a container inherits its environment, whether Docker, Compose or the chart starts it.
    """
    run(ROOT / "deploy/servers", "base")
    name = f"message-hub-test-base:{uuid.uuid4().hex[:12]}"
    variables = "".join(f"ENV {key}={value}\n" for key, value in NO_DISK_PERCENTAGE.items())
    run("docker", "build", "-q", "-t", name, "-", text=f"FROM message-hub/trixie\n{variables}")
    yield name
    run("docker", "rmi", name)


@pytest.fixture(scope="session")
def image(program: Path, base: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The image, built from the ready program and the files in the repository's root; removed at the end."""
    name = f"message-hub-test:{uuid.uuid4().hex[:12]}"
    root = tmp_path_factory.mktemp("root")
    run("cp", "--archive", "--parents", "Dockerfile", ".dockerignore", "LICENSE", "deploy/docker", root)
    (root / NOTICES).write_text("The notices.\n")
    (root / "message-hub").hardlink_to(program)
    given = ["--build-arg", f"BASE={base}", "--build-arg", "BINARY=message-hub"]
    run("docker", "build", "-q", "-t", name, *given, ".", cwd=root)
    yield name
    run("docker", "rmi", name)


@pytest.fixture
def deployment(tmp_path: Path) -> Path:
    """A copy of the folder `deploy`, whose files a test may change."""
    return Path(shutil.copytree(ROOT / "deploy", tmp_path / "deploy"))
