"""The Debian package: installed, started, upgraded and removed on an emulated machine with systemd."""

from __future__ import annotations

import os
import re
import shutil
import uuid
from pathlib import Path

import pytest

from support import KEY, NOTICES, ROOT, SCOPES, documented, hub, in_container, run

MACHINE = Path(__file__).parent / "machine"


@pytest.fixture
def packages(program: Path, notices: str, tmp_path: Path) -> Path:
    """A folder with the package in two revisions, 1.deb and 2.deb, made of the ready program."""
    (tmp_path / "target/dist").mkdir(parents=True)
    shutil.copy(program, tmp_path / "target/dist")
    (tmp_path / "target/dist" / NOTICES).write_text(notices)
    (tmp_path / "packages").mkdir()
    options = (
        "-p",
        "message-hub",
        "--no-build",
        "--fast",
        "--locked",
        "--compress-type",
        "gz",
        "--compress-system",
    )
    for revision in ("1", "2"):
        output = ("--deb-revision", revision, "-o", tmp_path / f"packages/{revision}.deb")
        run(os.environ["CARGO_DEB"], *options, *output, env={"CARGO_TARGET_DIR": str(tmp_path / "target")})
    return tmp_path / "packages"


def test_its_life_on_a_machine(packages: Path, base: str) -> None:
    assert f"usr/share/doc/message-hub/{NOTICES}" in run("dpkg-deb", "--contents", packages / "1.deb")

    _, start, token = documented("Debian package")
    commands = [
        'set -x; sudo() { "$@"; }',
        f"documented_start() {{ {start}}}",
        f"documented_token() {{ {token.replace('cluster:admin', SCOPES)}}}",
        (MACHINE / "life").read_text(),
    ]
    (packages / "commands").write_text("\n".join(commands))
    name = f"message-hub-machine:{uuid.uuid4().hex[:12]}"
    run("docker", "build", "-q", "-t", name, "--network", "host", "--build-arg", f"BASE={base}", MACHINE)
    try:
        said = in_container("-v", f"{packages}:/test:ro", name)
    finally:
        run("docker", "rmi", name)
    assert said.rstrip().endswith("exit code 0"), said


def test_the_documented_settings_form_a_cluster(tmp_path: Path) -> None:
    added = re.search(r"^```toml\n(.*?)^```", (ROOT / "docs/install.md").read_text(), re.M | re.S)
    assert added
    (tmp_path / "secret-key").write_text(KEY)
    hub("certs", "--out", str(tmp_path), "--node", "node")
    shipped = (ROOT / "deploy/debian/message-hub.toml").read_text()
    settings = tmp_path / "message-hub.toml"
    settings.write_text((shipped + added[1]).replace("/etc/message-hub", str(tmp_path)))
    hub("config", "check", "--config", str(settings))
