"""The SDKs of the last release pass their own tests of the client against this hub."""

import os
import shutil
import sys

import pytest

from go_project import go
from support import ROOT, USER_ENV, run

pytestmark = pytest.mark.skipif(os.environ.get("HUB_LONG") != "1", reason="runs only with HUB_LONG=1")


@pytest.fixture
def env():
    return USER_ENV | {"MESSAGE_HUB_BIN": shutil.which("message-hub")}


def test_the_released_python_sdk_works_with_this_hub(released_clients, env):
    pytest_command = [sys.executable, "-m", "pytest", "-p", "message_hub.pytest_plugin"]
    env["PYTHONPATH"] = str(released_clients / "python/src")

    run(*pytest_command, "tests/test_client.py", cwd=released_clients / "python", env=env)


def test_the_released_typescript_sdk_works_with_this_hub(released_clients, env):
    package = released_clients / "typescript"
    (package / "node_modules").symlink_to(ROOT / "clients/typescript/node_modules")
    run(package / "node_modules/.bin/tsc", "--noCheck", "--declaration", "false", cwd=package)

    run("node", "--test", "test/hub.test.mjs", cwd=package, env=env)


def test_the_released_go_sdk_works_with_this_hub(server, released_clients):
    shutil.copytree(released_clients / "tests/programs/go/calls", released_clients / "go/calls")

    go(released_clients / "go", "test", "-count=1", "./calls", **server.env)
