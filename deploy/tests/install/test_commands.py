"""The commands of the documentation run as they stand, against the cluster that `message-hub dev` starts."""

from __future__ import annotations

import json
import os
import re
import subprocess
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from support import NO_DISK_PERCENTAGE, ROOT, await_true, run

# Their commands need servers, tools or time that other tests give them.
ELSEWHERE = {
    "bridge",
    "django",
    "drizzle",
    "fastapi",
    "go",
    "install",
    "kubernetes",
    "moving",
    "outbox",
    "performance",
    "proxy",
    "python",
    "releasing",
    "start",
    "stores",
    "tracing",
    "typescript",
}
MANUAL = [*ROOT.glob("docs/*.md"), *ROOT.glob("docs/reference/*.md")]
PAGES = sorted({path.stem for path in MANUAL if "```sh" in path.read_text()} - ELSEWHERE)
# Other tests run these, or they are not the hub's.
FOREIGN = re.compile(
    r"(\(umask 077; )?(sudo|docker|helm|(until )?kubectl|scp|ssh|systemctl|bash|cd|df|du|timedatectl|kill"
    r"|openssl x509|cargo run -- dev|message-hub (cluster recover|transactions resolve))\b"
)
# What a reader fills in or does in another terminal, in turn.
FILLED_IN = [
    (r"\s+#.*$", ""),
    (r"\bMESSAGE_HUB_(TOKEN=…|CA_FILE=\S+)", ""),
    (r"^export MESSAGE_HUB_TOKEN=", ": "),
    (r"https?://hub-1:8200", "http://127.0.0.1:8200"),
    (r"(dead-letters \w+) ID\b", r"\1 $DEAD"),
    (r"(transactions \w+) ID\b", r"\1 $TRANSACTION"),
    (r"(messages (resend|watch)) ID\b", r"\1 $SENT"),
    (r"\bID\b", "$ID"),
    (r"\bSERVICE\b", "character"),
    (r"\bFOLDER\b", "$FOLDER"),
    (r"\bTEXT\b", "test"),
    (r"/tmp/drill", "drill"),
    (r"-CAfile authority\.pem", "-CAfile certs/authority.pem"),
    (r"^message-hub serve (.*)", r"message-hub config check --plain-peers \1"),
    (r"^SECRET_KEY=… (message-hub serve .*)", r"\1 & await message-hub health --url http://127.0.0.1:9200"),
    (r"^cargo run --example participant -- (.*)", r"participant \1 &"),
    (r"^(message-hub \w+ watch( --.*)?)$", r"timeout 1 \1 || [ $? = 124 ]"),
]


class Service(ThreadingHTTPServer):
    """Takes messages, but for those of the type `wrong`."""

    daemon_threads = True

    def __init__(self, host: str, port: int) -> None:
        super().__init__((host, port), _Handler)
        Thread(target=self.serve_forever, daemon=True).start()


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(422 if b'"wrong"' in body else 204)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Says nothing."""


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """What a reader has after the first commands of the README: a cluster, and a terminal with a token."""
    program = Path(os.environ["MESSAGE_HUB_BIN"])
    folder = tmp_path_factory.mktemp("path")
    (folder / "message-hub").symlink_to(program)
    log = folder / "dev.log"
    with log.open("w") as out:
        flags = ["--data", "data", "--rate", "5", "--raft-profile", "wan"]
        # With a home of its own, so that the clients of other tests do not find it.
        home = {"HOME": str(folder)}
        dev = subprocess.Popen([program, "dev", *flags], stdout=out, stderr=out, cwd=folder, env=home)
        try:
            await_true("`dev` says what to try", lambda: "Ctrl-C" in log.read_text() or bool(dev.poll()))
            said = re.search(r"MESSAGE_HUB_TOKEN=(\S+)", log.read_text())
            assert said, log.read_text()
            yield {
                "PATH": f"{folder}:{program.parent / 'examples'}:{os.environ['PATH']}",
                "MESSAGE_HUB_TOKEN": said[1],
                "MESSAGE_HUB_URL": "http://127.0.0.1:8200",
                "SECRET_KEY": (folder / "data/secret.key").read_text().strip(),
                "FOLDER": str(folder / "data"),
                **NO_DISK_PERCENTAGE,
            }
        finally:
            dev.terminate()
            dev.wait(60)


@pytest.fixture(scope="module")
def service() -> Iterator[None]:
    """The service that the pages name."""
    started = Service("127.0.0.1", 9000)
    yield
    started.shutdown()
    started.server_close()


def commands(page: str) -> list[str]:
    """The commands of a guide, then of its reference page. Those for the Compose file have their own test."""
    text = "".join(path.read_text() for path in MANUAL if path.stem == page)
    # These need an SDK, so clients/tests/test_first_steps.py runs them.
    text = re.sub(r"^## (Example in (Python|TypeScript)|Try it)\n.*?(?=^## )", "", text, flags=re.M | re.S)
    blocks = re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S)
    own = [block.replace("\\\n", " ") for block in blocks if not block.startswith("cd deploy/compose")]
    return [line for block in own for line in block.splitlines() if line.strip()]


def runnable(command: str) -> str:
    """The command with what a reader would fill in."""
    for pattern, text in FILLED_IN:
        command = re.sub(pattern, text, command)
    return command


def test_dev_calls_its_nodes_as_the_cluster_does(env: dict[str, str]) -> None:
    said = Path(env["PATH"].split(":")[0], "dev.log").read_text()
    nodes = re.findall(r"^ *(\d+) +(http\S+) +(\d+) ", said, re.M)
    assert len(nodes) == 3, said
    for node, url, pid in nodes:
        with urllib.request.urlopen(f"{url}/health", timeout=5) as answer:
            assert json.load(answer)["node_id"] == int(node), said
        assert f"kill -9 {pid}   # node {node}\n" in said


@pytest.mark.parametrize("page", PAGES)
def test_the_commands_of(page: str, env: dict[str, str], service: None, tmp_path: Path) -> None:
    prelude = """
        trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
        message-hub services register character http://127.0.0.1:9000
        message-hub breakers reset character
        await() { for _ in $(seq 300); do if "$@" 2>/dev/null; then return; fi; sleep 0.1; done; return 1; }
        id() { "$@" --output json | sed 's/^{"id":"\\([^"]*\\)".*/\\1/'; }
        ID=$(id message-hub messages send --target character --type later --content 1 --delay 1h)
        SENT=$(id message-hub messages send --target character --type done --content 1)
        DEAD=$(id message-hub messages send --target character --type wrong --content 1)
        TRANSACTION=$(id message-hub transactions begin --participant character)
        await message-hub dead-letters show $DEAD
        message-hub messages watch $SENT
    """
    told = [runnable(command) for command in commands(page) if not FOREIGN.match(command)]
    assert told
    script = "\n".join([prelude, "set -x", *told])
    run("bash", "-euo", "pipefail", "-c", script, env={**env, "HOME": str(tmp_path)}, cwd=tmp_path)
