"""The files that deploy/packages/build makes."""

import os
import re
import shutil
import sys

import pytest

from support import PACKAGES, PROJECT, ROOT, USER_ENV, run

VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.M)[1]
HAS_DEB = os.environ.get("HUB_LONG") == "1"


def test_every_package_has_the_version_of_the_program_and_a_checksum():
    lines = run("sha256sum", "--check", "SHA256SUMS", cwd=PACKAGES).splitlines()
    assert len(lines) == 5 + HAS_DEB
    assert all(VERSION in line for line in lines)


def test_the_archives_hold_the_program(tmp_path):
    run("tar", "-xf", *PACKAGES.glob("*.tar.gz"), "--strip-components=1", cwd=tmp_path)
    assert run(tmp_path / "message-hub", "--version") == f"message-hub {VERSION}"
    if HAS_DEB:
        run("dpkg-deb", "--extract", *PACKAGES.glob("*.deb"), tmp_path)
        assert run(tmp_path / "usr/bin/message-hub", "--version") == f"message-hub {VERSION}"


def test_npx_runs_the_program():
    assert run("npx", "message-hub-server", "--version", cwd=PROJECT) == f"message-hub {VERSION}"


@pytest.mark.extended
def test_the_python_sdk_installs_from_a_git_url(server, tmp_path):
    # A repository of its own, because the checkout may have changes that are not committed.
    repository = tmp_path / "repository"
    shutil.copytree(ROOT / "clients/python", repository / "clients/python")
    shutil.copy(ROOT / ".gitignore", repository)
    for arguments in (["init"], ["add", "."], ["commit", "--message=test"]):
        run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments, cwd=repository)
    url = f"git+{repository.as_uri()}#subdirectory=clients/python"
    run(
        sys.executable,
        "-m",
        "pip",
        "install",
        "--no-compile",
        "--target",
        tmp_path / "site",
        url,
        env=USER_ENV,
    )
    script = "from message_hub import Hub; Hub('a').create_topic('from-git')"
    run(sys.executable, "-S", "-c", script, env=USER_ENV | server.env, cwd=tmp_path / "site")
    assert "from-git" in server.run("topics", "list")


def test_the_installed_typescript_sdk_passes_its_own_tests():
    run("node", "--test", *PROJECT.glob("test/*.test.mjs"), cwd=PROJECT, env=USER_ENV)


def test_an_esm_bundle_of_the_typescript_sdk_runs(server, tmp_path):
    script = 'import { Hub } from "message-hub"; await new Hub({ service: "a" }).createTopic("bundled");'
    options = ["--bundle", "--platform=node", "--format=esm", f"--outfile={tmp_path}/app.mjs"]
    run(PROJECT / "node_modules/.bin/esbuild", *options, input=script, cwd=PROJECT)
    run("node", tmp_path / "app.mjs", env=USER_ENV | server.env)
    assert "bundled" in server.run("topics", "list")
