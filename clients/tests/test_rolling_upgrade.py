"""A rolling upgrade loses and doubles none of the work of the last release's SDK and relay."""

import json
import os
import re
import sqlite3
import sys
from collections import Counter
from contextlib import ExitStack, closing

import pytest

from message_hub import Hub
from relays import Outbox
from support import PROJECT, SECRET, Process, create_database, http, run, until

pytestmark = pytest.mark.skipif(os.environ.get("HUB_LONG") != "1", reason="runs only with HUB_LONG=1")

KINDS = ("send", "batch", "publication", "row", "reserve", "pay")


class Node:
    def __init__(self, folder, stack, env):
        self.folder, self.stack, self.env = folder, stack, env
        self.rest = self.raft = "127.0.0.1:0"
        folder.mkdir()

    def start(self, program, *arguments):
        endpoints = self.folder / "hub/endpoints.json"
        endpoints.unlink(missing_ok=True)
        command = [program, "serve", "--data=hub", "--no-auth", f"--rest={self.rest}", f"--raft={self.raft}"]
        command += ["--set=messages.min_free_percent=0", *arguments]
        self.process = self.stack.enter_context(Process(command, self.folder, self.env))

        until(endpoints.exists)
        found = json.loads(endpoints.read_text())
        self.url, self.raft = found["rest_url"].rstrip("/"), found["raft_addr"]
        self.rest = self.url.removeprefix("http://")

    def wait_until_ready(self):
        until(lambda: http.get(f"{self.url}/readyz").is_success)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(120) == 0


@pytest.fixture(params=["embedded", "postgres"])
def nodes(request, tmp_path):
    """Three nodes of the last release."""
    env = {"PATH": os.environ["PATH"], "SECRET_KEY": SECRET}
    if request.param == "postgres":
        env["DATABASE_URL"] = create_database(request.getfixturevalue("postgres"))

    with ExitStack() as stack:
        nodes = [Node(tmp_path / f"node-{number}", stack, env) for number in range(3)]
        nodes[0].start(os.environ["MESSAGE_HUB_RELEASED"])
        for node in nodes[1:]:
            node.start(os.environ["MESSAGE_HUB_RELEASED"], f"--join={nodes[0].raft}")
        for node in nodes:
            node.wait_until_ready()
        yield nodes


def test_the_released_sdk_and_relay_work_through_an_upgrade(nodes, released_clients, tmp_path):
    env = {"MESSAGE_HUB_URL": ",".join(node.url for node in nodes)}
    hub = Hub("ledger", url=env["MESSAGE_HUB_URL"], token="")
    hub.register(delivery={"mode": "pull"})
    hub.create_topic("events")
    hub.subscribe("events")

    def ledger(mode):
        sdk = {"PYTHONPATH": str(released_clients / "python/src")}
        return Process([sys.executable, PROJECT / "programs/ledger.py", mode], tmp_path, env | sdk)

    def sent():
        assert sender.poll() in (None, 0), "a call has failed"
        return sender.output().count("sent ")

    def work():
        before = sent()
        until(lambda: sent() >= before + 10)

    def received():
        """How many ids each kind and number has arrived with."""
        deliveries = set(re.findall(r"got (\w+) (\d+) (\S+)\n", consumer.output()))
        return Counter((kind, int(number)) for kind, number, _ in deliveries)

    with closing(sqlite3.connect(tmp_path / "service.db", timeout=30, isolation_level=None)) as db:
        outbox = Outbox(db, f"sqlite:///{tmp_path}/service.db", tmp_path)
        relay = outbox.relay(env, program=os.environ["MESSAGE_HUB_RELEASED"])
        with hub, relay, ledger("consume") as consumer, ledger("send") as sender:
            work()
            for node in nodes:
                node.stop()
                node.start("message-hub")
                node.wait_until_ready()
                work()

            run("message-hub", "cluster", "upgrade", "--finish", env=os.environ | env)
            assert hub.call("GET", "/cluster")["upgrade"]["oldest_version"] in run("message-hub", "--version")
            work()

            (tmp_path / "stop").touch()
            assert sender.wait(120) == 0
            outbox.wait_for()
            expected = Counter((kind, number) for kind in KINDS for number in range(sent()))
            until(lambda: received() >= expected)
            until(lambda: hub.call("GET", "/services/ledger/backlog")["depth"] == 0)

            assert received() == expected
