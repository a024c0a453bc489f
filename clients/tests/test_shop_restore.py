"""The shop's hub is restored from a dump, and repeats the sagas that have ended since."""

import os
import secrets
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from shop import Shop, succeeds
from test_deploys import (
    IS_LONG,
    MODES,
    assert_ledgers_agree,
    assert_only_refused_orders_are_cancelled,
    place_batch,
)

from go_project import GO_PROJECT
from message_hub import Hub
from message_hub.testing import HubServer
from message_hub.testing._failures import Failures
from postgres_server import postgres_server
from support import Process, create_database, run, until

pytestmark = pytest.mark.skipif(not IS_LONG, reason="set HUB_LONG=1")

SCOPES = "messages:send,messages:read,messages:admin,messages:receive,services:register,services:read"


class PostgresHub(HubServer):
    """One node on PostgreSQL, which keeps its address through a restore."""

    def __init__(self, postgres, folder: Path) -> None:
        self.folder = folder
        self._postgres = postgres
        self._program = "message-hub"
        self._relays, self._failures, self._announced_sagas = [], Failures(), set()
        self._cleanup = ExitStack()
        self._env = os.environ | {
            "ALLOWED_TARGETS": "127.0.0.0/8",
            "SECRET_KEY": secrets.token_hex(32),
            "DATABASE_URL": create_database(postgres.url),
        }

        with socket.create_server(("127.0.0.1", 0)) as free:
            self._address = f"127.0.0.1:{free.getsockname()[1]}"
        self.url = f"http://{self._address}"
        scopes = f"--scope={SCOPES},transactions,cluster:admin"
        self.token = run("message-hub", "token", "--service=operator", scopes, env=self._env)
        self._operator = self._cleanup.enter_context(Hub("operator", url=self.url, token=self.token))
        self._serve("first")

    def _serve(self, data: str) -> None:
        command = ["message-hub", "serve", f"--data={data}", f"--rest={self._address}", "--raft=127.0.0.1:0"]
        self._node = self._cleanup.enter_context(Process(command, self.folder, self._env))
        until(lambda: succeeds("GET", f"{self.url}/readyz"))

    def _run_in_postgres(self, *command: str) -> None:
        database = self._env["DATABASE_URL"].rpartition("/")[2]
        run("docker", "exec", self._postgres.container, *command, "--username=test", f"--dbname={database}")

    def dump(self) -> None:
        self._run_in_postgres("pg_dump", "--format=custom", "--file=/tmp/hub.dump")

    def restore(self) -> None:
        self._node.kill()
        self._node.wait()
        self._env["DATABASE_URL"] = create_database(self._postgres.url)
        self._run_in_postgres("pg_restore", "--exit-on-error", "/tmp/hub.dump")

        def is_restored() -> bool:
            command = ["message-hub", "backup", "restore", "--from-database", "--data=restored"]
            done = subprocess.run(command, cwd=self.folder, env=self._env, capture_output=True, text=True)
            # The old leader must have been silent for ten seconds.
            assert done.returncode == 0 or "HUB-2040" in done.stderr, done.stderr
            return done.returncode == 0

        until(is_restored)
        self._serve("restored")


@pytest.fixture(params=["python", "go"])
def shop(request, tmp_path):
    modes = MODES[0] if request.param == "python" else MODES[-1]
    with (
        postgres_server() as postgres,
        PostgresHub(postgres, tmp_path) as server,
        Shop(server, tmp_path, modes) as shop,
    ):
        if request.param == "go":
            shop.commands["payments"] = [GO_PROJECT / "bin/ledger"]
        shop.open(postgres.url)
        yield shop


def test_the_ledgers_agree_after_a_restore_from_a_dump(shop):
    def sagas(status):
        return shop.hub.call("GET", f"/sagas?status={status}&limit=100")["items"]

    def wait_for_sagas(*steps):
        until(lambda: sorted(saga["step"] for saga in sagas("running")) == sorted(steps))

    # The dump has sagas at their pivot, and sagas at their first step.
    shop.server.run("services", "pause", "shipping")
    place_batch(shop)
    paid = ["ship" for order in shop.orders if order.refusal != "card declined"]
    wait_for_sagas(*paid)
    shop.server.run("services", "pause", "payments")
    unpaid = ["pay"] * len(shop.orders)
    place_batch(shop)
    wait_for_sagas(*paid, *unpaid)
    shop.server.dump()

    resume(shop)
    shop.wait_until_idle()
    assert_ledgers_agree(shop)

    shop.server.restore()
    # New workers, because the memory of the old ones would hide a repeat.
    for service in shop.workers:
        shop.start(service, "stable")
        shop.kill_oldest(service)
    shop.server.run("cluster", "resume")
    resume(shop)

    restored = until(lambda: not sagas("running") and sagas("stuck"))
    assert len(restored) == len(paid + unpaid)
    for saga in restored:
        # Some steps were undone, but `once` refuses their actions.
        shop.server.run("sagas", "retry", saga["id"], "--nothing-undone")
    shop.wait_until_idle()

    assert sagas("stuck") == []
    assert_only_refused_orders_are_cancelled(shop)
    assert_ledgers_agree(shop)
    assert shop.hub.call("GET", "/dead-letters")["items"] == []


def resume(shop):
    for service in ("payments", "shipping"):
        shop.server.run("services", "resume", service)
