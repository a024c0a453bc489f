"""What the tests share: commands, containers that end with their test, and a receiver of messages."""

from __future__ import annotations

import json
import os
import re
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from owner import owner_label

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "deploy/helm/message-hub"
NOTICES = "THIRD-PARTY-NOTICES.txt"
KEY = "a secret key that is long enough for a test"
SCOPES = "cluster:admin,services:register,services:read,messages:send,messages:read"
# By default, a node needs 5 % of its disk to be free. The disk of a build machine is large, and often fuller.
NO_DISK_PERCENTAGE = {"MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT": "0"}
# What a container gets that may do nothing but run the program.
CONFINED = ("--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges")


def run(
    *command: str | Path,
    env: Mapping[str, str] | None = None,
    cwd: Path = ROOT,
    text: str | None = None,
    expect: int = 0,
) -> str:
    """Runs a command to its end. Returns its output; a failure shows all of it."""
    done = subprocess.run(
        [str(word) for word in command],
        env={**os.environ, **(env or {})},
        cwd=cwd,
        input=text,
        stdin=subprocess.DEVNULL if text is None else None,
        capture_output=True,
        text=True,
        check=False,
    )
    said = f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    assert done.returncode == expect, said
    return done.stdout if expect == 0 else done.stdout + done.stderr


def await_true(
    what: str, check: Callable[[], bool], seconds: float = 60, state: Callable[[], str] = str
) -> None:
    """Waits until `check` holds. A failure shows the `state` of then."""
    deadline = time.monotonic() + seconds
    while not check():
        assert time.monotonic() < deadline, f"not within {seconds:.0f} s: {what}\n{state()}"
        time.sleep(0.2)


def container(*arguments: str | Path) -> str:
    """Starts a container; returns its id."""
    return run("docker", "run", "-d", "--label", owner_label(), *arguments).strip()


def in_container(*arguments: str | Path, expect: int = 0) -> str:
    """Runs a container to its end and removes it; returns what it prints."""
    return run("docker", "run", "--rm", "--label", owner_label(), *arguments, expect=expect)


@contextmanager
def removed_after(kind: str) -> Iterator[list[str]]:
    """Collects ids of containers, networks or volumes, and removes them at the end."""
    ids: list[str] = []
    try:
        yield ids
    finally:
        force = ["-f", "-v"] if kind == "container" else []
        for one in reversed(ids):
            run("docker", kind, "rm", *force, one)


def documented(heading: str, page: str = "install", language: str = "sh") -> list[str]:
    """The code that a page of `docs/` gives under a heading, one text for each block."""
    text = (ROOT / f"docs/{page}.md").read_text()
    section = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", text, re.M | re.S)
    assert section, f"docs/{page}.md has no heading {heading}"
    return re.findall(rf"^```{language}\n(.*?)^```", section[1], re.M | re.S)


def released_chart(folder: Path) -> Path:
    """Unpacks `deploy` of the last release into a folder; returns the chart in it."""
    folder.mkdir(exist_ok=True)
    run("bash", "-o", "pipefail", "-c", 'bash .ci/released source deploy | tar -x -C "$0"', folder)
    return folder / CHART.relative_to(ROOT)


def gateway(node: str) -> str:
    """Where a container reaches this machine."""
    field = "{{range .NetworkSettings.Networks}}{{.Gateway}}{{end}}"
    return run("docker", "inspect", "-f", field, node).strip()


def passes(url: str) -> bool:
    """Whether a probe of this URL succeeds."""
    try:
        with urllib.request.urlopen(url, timeout=5):
            return True
    except OSError:
        return False


def address(node: str, port: int = 8200) -> str:
    """The published REST interface of a container."""
    return "http://" + run("docker", "port", node, f"{port}/tcp").splitlines()[0]


def token(node: str) -> str:
    """A token, made in a container that knows the key."""
    return run(
        "docker", "exec", node, "message-hub", "token", "--service", "operator", "--scope", SCOPES
    ).strip()


def hub(*arguments: str, env: Mapping[str, str] | None = None) -> str:
    """Runs the program on this machine."""
    return run(os.environ["MESSAGE_HUB_BIN"], *arguments, env=env)


class Receiver(ThreadingHTTPServer):
    """A service that takes messages at `address` and keeps their content."""

    daemon_threads = True

    def __init__(self, address: str) -> None:
        self.received: list[Any] = []
        super().__init__((address, 0), _Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @property
    def url(self) -> str:
        """Where services reach it."""
        return f"http://{self.server_address[0]!s}:{self.server_port}"


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.received.append(json.loads(body))
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Says nothing."""


def deliver_through(nodes: list[str], token: str, gateway: str) -> None:
    """Sends one message through each node, and waits until a service at `gateway` has all of them."""
    env = {"MESSAGE_HUB_TOKEN": token}
    await_true("all nodes take traffic", lambda: all(passes(f"{node}/readyz") for node in nodes))
    with Receiver(gateway) as receiver:
        hub("services", "register", "receiver", receiver.url, "--url", nodes[0], env=env)
        wanted = list(range(len(nodes)))
        for number, node in zip(wanted, nodes, strict=True):
            about = ["--sender", "operator", "--target", "receiver", "--type", "test.sent"]
            hub("messages", "send", *about, "--content", str(number), "--url", node, env=env)

        def contents() -> list[int]:
            # A message may arrive twice.
            return sorted({message["content"] for message in receiver.received})

        def state() -> str:
            asked = ["--output", "json", "--url", nodes[0]]
            service = hub("services", "get", "receiver", *asked, env=env)
            messages = hub("messages", "list", "--target", "receiver", *asked, env=env)
            return f"arrived: {contents()}\n{service}\n{messages}"

        await_true("a message of each node arrives", lambda: contents() == wanted, state=state)
        receiver.shutdown()
