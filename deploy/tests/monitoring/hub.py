"""Message Hub as users run it: real nodes, services that answer, and senders."""

from __future__ import annotations

import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parents[3]
PROGRAM = os.environ["MESSAGE_HUB_BIN"]
SECRET_KEY = "a key of the monitoring tests, nothing else"
T = TypeVar("T")
# Bound, and never listened on.
HELD: list[socket.socket] = []


def until(what: str, look: Callable[[], T | None], limit: float = 180) -> T:
    """Waits until `look` finds something, which it returns."""
    end = time.monotonic() + limit
    while True:
        found = look()
        if found:
            return found
        if time.monotonic() > end:
            raise TimeoutError(f"not within {limit:.0f} s: {what}")
        time.sleep(0.1)


def nowhere() -> str:
    """An address where nobody listens: its port stays with the tests until they end."""
    held = socket.socket()
    held.bind(("127.0.0.1", 0))
    HELD.append(held)
    return f"127.0.0.1:{held.getsockname()[1]}"


def get(url: str, token: str = "") -> tuple[int, str]:
    """Status and text of an answer; status 0 if there is none."""
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, ""


@dataclass
class Node:
    """A process of `message-hub serve`."""

    data: Path
    environment: Mapping[str, str]
    arguments: tuple[str, ...] = ()
    rest: str = "127.0.0.1:0"
    raft: str = "127.0.0.1:0"
    program: str = PROGRAM
    process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts it and waits until it listens. The next process has the same addresses."""
        self.data.mkdir(parents=True, exist_ok=True)
        command = [
            self.program,
            "serve",
            "--data",
            str(self.data),
            "--rest",
            self.rest,
            "--raft",
            self.raft,
            *self.arguments,
        ]
        environment = {
            "SECRET_KEY": SECRET_KEY,
            "ALLOWED_TARGETS": "127.0.0.0/8",
            "MESSAGE_HUB_AUTH__ENABLED": "false",
            # The disk of the machine may be rather full.
            "MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT": "0",
            "MESSAGE_HUB_MESSAGES__MIN_FREE_DISK": "1MiB",
            "LOG_LEVEL": "warn",
            **self.environment,
        }
        with (self.data / "node.log").open("ab") as log:
            self.process = subprocess.Popen(command, env=environment, cwd=self.data, stdout=log, stderr=log)
        self.rest, self.raft = until(f"{self.data.name} listens", self._addresses)

    def _addresses(self) -> tuple[str, str] | None:
        if self.process is None or self.process.poll() is not None:
            raise RuntimeError(f"{self.data.name} ended: {(self.data / 'node.log').read_text()[-2000:]}")
        try:
            found = json.loads((self.data / "endpoints.json").read_text())
        except (FileNotFoundError, json.JSONDecodeError):
            return None
        if found["pid"] != self.process.pid:
            return None
        return found["rest_url"].removeprefix("http://").rstrip("/"), found["raft_addr"]

    def is_ready(self) -> bool:
        return get(f"http://{self.rest}/readyz")[0] == 200

    def metrics(self) -> str:
        status, text = get(f"http://{self.rest}/metrics")
        assert status == 200, f"{self.data.name} answers {status}"
        return text

    def leads(self) -> bool:
        return 'hub_raft_is_leader{group="control"} 1' in self.metrics()

    def signal(self, which: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(which)

    def stop(self) -> None:
        """Lets it drain, as a service manager does."""
        assert self.process is not None
        self.process.terminate()
        assert self.process.wait(timeout=60) == 0

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None


# Rare heartbeats leave the processors to other tests.
CALM = {"MESSAGE_HUB_RAFT__PROFILE": "wan"}


@contextmanager
def cluster(folder: Path, environments: list[dict[str, str]], program: str = PROGRAM) -> Iterator[list[Node]]:
    """A node for each of these environments, in one cluster, all of them ready."""
    nodes: list[Node] = []
    try:
        for number, environment in enumerate(environments, 1):
            join = ("--join", nodes[0].raft) if nodes else ()
            nodes.append(Node(folder / f"node-{number}", environment, join, program=program))
            nodes[-1].start()
        until("all nodes are ready", lambda: all(node.is_ready() for node in nodes))
        yield nodes
    finally:
        for node in nodes:
            node.kill()


def command(node: Node, *words: str, token: str = "") -> str:
    """What `message-hub …` prints when it asks this node."""
    environment = {"MESSAGE_HUB_URL": f"http://{node.rest}"}
    if token:
        environment["MESSAGE_HUB_TOKEN"] = token
    done = subprocess.run(
        [PROGRAM, *words], env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, f"message-hub {' '.join(words)}: {done.stderr}"
    return done.stdout


def make_token(*options: str, folder: Path | None = None) -> str:
    """What `message-hub token` prints in this folder, with the key of the nodes."""
    words = [PROGRAM, "token", *options]
    return subprocess.check_output(words, env={"SECRET_KEY": SECRET_KEY}, cwd=folder, text=True).strip()


@contextmanager
def configured(folder: Path, settings: str, size: int = 1) -> Iterator[list[Node]]:
    """A cluster that needs tokens, and reads these settings from message-hub.toml in the folder."""
    file = folder / "message-hub.toml"
    file.write_text(settings)
    environment = {"MESSAGE_HUB_AUTH__ENABLED": "true", "MESSAGE_HUB_CONFIG": str(file)}
    with cluster(folder, [environment] * size) as nodes:
        yield nodes


def reload(nodes: list[Node], settings: str) -> None:
    """Replaces the settings of a `configured` cluster. They take effect a moment later."""
    Path(nodes[0].environment["MESSAGE_HUB_CONFIG"]).write_text(settings)
    for node in nodes:
        node.signal(signal.SIGHUP)


class Server(ThreadingHTTPServer):
    """Says nothing when a node that is killed drops its connection."""

    daemon_threads = True

    def handle_error(self, request: object, client_address: object) -> None:
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)  # type: ignore[arg-type]


@dataclass
class Service:
    """Answers every call with a status that may change."""

    status: Callable[[str], int] = lambda _path: 200
    # The response's body for that of a request.
    body: Callable[[bytes], str] = lambda _request: ""
    server: Server = field(init=False)

    def __post_init__(self) -> None:
        service = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = service.body(self.rfile.read(int(self.headers.get("Content-Length", 0)))).encode()
                if self.path.endswith("/prepare"):
                    body = b'{"state": "prepared"}'
                self.send_response(service.status(self.path))
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            do_GET = do_POST

            def log_message(self, *_: object) -> None:
                pass

        self.server = Server(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server.server_port}"


class Sender:
    """Sends over one connection."""

    def __init__(self, node: Node) -> None:
        self.connection = http.client.HTTPConnection(node.rest, timeout=30)

    def send(self, target: str, content: object = 1, kind: str = "tested", **fields: object) -> int:
        """Sends a message; the status of the answer."""
        message = {
            "sender_service": "tester",
            "target_service": target,
            "message_type": kind,
            "content": content,
            **fields,
        }
        self.connection.request(
            "POST", "/api/v1/messages", json.dumps(message), {"Content-Type": "application/json"}
        )
        answer = self.connection.getresponse()
        answer.read()
        return answer.status


@contextmanager
def load(nodes: list[Node], targets: list[str], pause: float = 0.1) -> Iterator[None]:
    """One sender for each node, until the end."""
    over = threading.Event()

    def run(node: Node) -> None:
        sender = Sender(node)
        while not over.is_set():
            for target in targets:
                sender.send(target)
                over.wait(pause)

    threads = [threading.Thread(target=run, args=(node,)) for node in nodes]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        for thread in threads:
            thread.join()
