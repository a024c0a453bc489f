"""Every alert, provoked once: real nodes get into the trouble, and a real Prometheus says so."""

from __future__ import annotations

import base64
import json
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from backends import begin_and_forget, lose_markers, servers
from conftest import register, stuck_saga
from hub import PROGRAM, Node, Sender, Service, cluster, command, get, nowhere, until
from prometheus import Prometheus, rules, watching

pytestmark = pytest.mark.long
SEEN: set[str] = set()


def unwell(folder: Path) -> dict[str, str]:
    """Its clock is an hour ahead, its disk soon full, its certificate ends tomorrow, Redis is away."""
    folder.mkdir(parents=True)
    certificate = folder / "authority.pem"
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "/dev/null"]
    make = ["openssl", "req", "-x509", *key, "-subj", "/CN=test", "-days", "1", "-out", str(certificate)]
    subprocess.run(make, check=True, capture_output=True)
    disk = shutil.disk_usage(folder)
    return {
        "LD_PRELOAD": os.environ["FAKETIME_LIBRARY"],
        "FAKETIME": "+1h",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        # Three quarters of what is free: the node still takes messages.
        "MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT": str(75 * disk.free // disk.total),
        "MESSAGE_HUB_DELIVERY__CA_FILE": str(certificate),
        "REDIS_URL": f"redis://{nowhere()}",
    }


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    folder = tmp_path_factory.mktemp("provoked")
    with cluster(folder, [{}, {}, unwell(folder / "unwell")]) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def prometheus(nodes: list[Node], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    with watching(tmp_path_factory.mktemp("watching") / "prometheus", nodes) as prometheus:
        yield prometheus


def fires(prometheus: Prometheus, alert: str, **labels: str) -> None:
    """Waits until the alert fires with these labels."""

    def look() -> bool:
        firing = prometheus.firing()
        return any({"alertname": alert, **labels}.items() <= found.items() for found in firing)

    until(f"{alert} fires for {labels}", look)
    SEEN.add(alert)


def test_an_unwell_machine(nodes: list[Node], prometheus: Prometheus) -> None:
    machine = nodes[2].rest
    fires(prometheus, "MessageHubNodeDegraded", instance=machine, check="cache")
    fires(prometheus, "MessageHubDiskLow", instance=machine)
    fires(prometheus, "MessageHubCertificateEnds", instance=machine, setting="delivery.ca_file")
    fires(prometheus, "MessageHubClockOff", instance=machine)
    assert not {"MessageHubNodeDown", "MessageHubNoLeader"} & {
        found["alertname"] for found in prometheus.firing()
    }


def test_services_in_trouble(nodes: list[Node], prometheus: Prometheus) -> None:
    register(nodes[0], {"billing": Service(lambda _path: 400)})
    command(nodes[0], "services", "register", "search", f"http://{nowhere()}")
    sender = Sender(nodes[0])
    for _ in range(20):
        assert sender.send("billing") == 202
        assert sender.send("search") == 202
    fires(prometheus, "MessageHubDeadLetters", service="billing")
    fires(prometheus, "MessageHubBreakerOpen", service="search")
    fires(prometheus, "MessageHubMessagesWait", service="search")


def test_dead_letters_that_take_half_of_their_limit(tmp_path: Path) -> None:
    limit = {"MESSAGE_HUB_MESSAGES__DEAD_LETTER_BYTES": "16MiB"}
    with cluster(tmp_path, [limit]) as nodes, watching(tmp_path / "prometheus", nodes) as prometheus:
        register(nodes[0], {"archive": Service(lambda _path: 400)})
        sender = Sender(nodes[0])
        for _ in range(20):
            assert sender.send("archive", "x" * 500_000) == 202
        fires(prometheus, "MessageHubDeadLettersNearLimit")


def test_a_dead_letter_of_a_strict_service(nodes: list[Node], prometheus: Prometheus) -> None:
    register(nodes[0], {"ledger": Service(lambda _path: 400)})
    command(nodes[0], "services", "register", "ledger", "--ordering", "strict")
    message = ("--sender", "tester", "--target", "ledger", "--type", "tested", "--content", "1")
    command(nodes[0], "messages", "send", *message, "--ordering-key", "ada")
    fires(prometheus, "MessageHubKeysBlocked", service="ledger")


def test_a_tenant_whose_messages_all_fail(nodes: list[Node], prometheus: Prometheus) -> None:
    register(nodes[0], {"webhooks": Service(lambda _path: 500)})
    message = ("--sender", "tester", "--target", "webhooks", "--type", "tested", "--content", "1")
    for _ in range(6):
        command(nodes[0], "messages", "send", *message, "--tenant", "acme")
    fires(prometheus, "MessageHubTenantPaused", service="webhooks")


def test_a_participant_that_does_not_hear_the_decision(nodes: list[Node], prometheus: Prometheus) -> None:
    def busy(path: str) -> int:
        return 200 if path.endswith("/prepare") else 503

    register(nodes[0], {"seats": Service(busy), "payments": Service(busy)})
    participants = ("--participant", "seats", "--participant", "payments")
    url = f"http://{nodes[0].rest}"
    begin = ("transactions", "begin", "--one-shot", *participants, "--timeout", "5s", "--url", url)
    command_in_background(nodes[0], *begin)
    fires(prometheus, "MessageHubTransactionsInDoubt")


def test_a_participant_that_does_not_follow_the_decision(nodes: list[Node], prometheus: Prometheus) -> None:
    register(nodes[0], {"hotel": Service(lambda path: 409 if path.endswith("/commit") else 200)})
    command_in_background(nodes[0], "transactions", "begin", "--one-shot", "--participant", "hotel")
    fires(prometheus, "MessageHubTransactionsStuck", service="hotel")


def test_a_compensation_that_is_rejected(nodes: list[Node], prometheus: Prometheus) -> None:
    stuck_saga(nodes[0])
    fires(prometheus, "MessageHubSagasStuck")


def test_a_sender_that_does_not_decide(nodes: list[Node], prometheus: Prometheus) -> None:
    message = {
        "sender_service": "tester",
        "target_service": "hotel",
        "message_type": "tested",
        "content": 1,
        "check": {"path": "/check"},
        "check_after_seconds": 1,
    }
    url = f"http://{nodes[0].rest}/api/v1/messages?hold=true"
    request = urllib.request.Request(url, json.dumps(message).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=20) as answer:
        assert answer.status == 202
    fires(prometheus, "MessageHubMessagesHeld")


def test_an_old_outbox_row_that_is_refused(nodes: list[Node], prometheus: Prometheus, tmp_path: Path) -> None:
    file = tmp_path / "shop.db"
    relay = ("relay", "--database", str(file))
    message = {"target_service": "unknown", "message_type": "tested", "content": 1}
    insert = "INSERT INTO hub_outgoing (message, created_at) VALUES (?, datetime('now', '-1 hour'))"
    refused = "SELECT id FROM hub_outgoing WHERE status = 'refused'"
    healthy = 'max(hub_service_outbox_unhealthy{service="shop"}) == 0'

    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        database.executescript(command(nodes[0], *relay, "--print-schema"))
        environment = {"MESSAGE_HUB_URL": f"http://{nodes[0].rest}"}
        process = subprocess.Popen([PROGRAM, *relay, "--sender", "shop"], env=environment)
        try:
            until("the empty outbox is healthy", lambda: prometheus.query(healthy))

            database.execute(insert, [json.dumps(message)])
            until("the row is refused", lambda: database.execute(refused).fetchall())
            fires(prometheus, "MessageHubOutboxUnhealthy", service="shop")

            database.execute("DELETE FROM hub_outgoing")
            until("the outbox is healthy again", lambda: prometheus.query(healthy))
        finally:
            process.terminate()
            process.wait()


def test_a_database_with_a_forgotten_transaction_and_lost_writes(tmp_path: Path) -> None:
    with servers() as environment:
        begin_and_forget(environment)
        # The tables that the first node makes count as transactions.
        with cluster(tmp_path, [environment]) as nodes, watching(tmp_path / "watching", nodes) as watcher:
            fires(watcher, "MessageHubVacuumHeldBack")

            command(nodes[0], "services", "register", "search", f"http://{nowhere()}")
            lose_markers(environment)
            # The hub looks for its marker after a write or a failover, and the deletion is neither.
            send = ("messages", "send", "--sender", "shop", "--target", "search")
            command(nodes[0], *send, "--type", "made", "--content", "1")
            fires(watcher, "MessageHubDataLoss")


def command_in_background(node: Node, *words: str) -> None:
    """Does not wait for its end, which may not come."""
    environment = {"MESSAGE_HUB_URL": f"http://{node.rest}"}
    subprocess.Popen([os.environ["MESSAGE_HUB_BIN"], *words], env=environment, stdout=subprocess.DEVNULL)


def test_a_sender_with_a_mistyped_target(nodes: list[Node], prometheus: Prometheus) -> None:
    for _ in range(10):
        assert Sender(nodes[0]).send("biling") == 404
    fires(prometheus, "MessageHubWorkRefused", sender="tester", code="HUB-1202")


def test_leaders_that_keep_freezing(tmp_path: Path) -> None:
    def leader_among(nodes: list[Node]) -> Node:
        return until("a node leads", lambda: next(filter(Node.leads, nodes), None))

    with cluster(tmp_path, [{}] * 3) as nodes, watching(tmp_path / "watching", nodes) as watcher:
        leader = leader_among(nodes)
        for _ in range(3):
            frozen = leader
            frozen.signal(signal.SIGSTOP)
            leader = leader_among([node for node in nodes if node is not frozen])
            frozen.signal(signal.SIGCONT)
            until("the old leader follows", lambda: sum(map(Node.leads, nodes)) == 1)

        fires(watcher, "MessageHubLeaderChanges", group="control")


def test_a_member_that_prometheus_does_not_know(nodes: list[Node], tmp_path: Path) -> None:
    with watching(tmp_path / "watching", sorted(nodes, key=Node.leads)[1:]) as watcher:
        fires(watcher, "MessageHubNodeMissing")


def test_a_follower_that_cannot_store_its_snapshot(tmp_path: Path) -> None:
    with (
        cluster(tmp_path, [{"MESSAGE_HUB_RAFT__LOG_BYTES": "16MiB"}, {}]) as (leader, follower),
        watching(tmp_path / "watching", [leader]) as watcher,
    ):
        command(leader, "services", "register", "search", f"http://{nowhere()}")
        follower.signal(signal.SIGSTOP)
        (follower.data / "messages" / "copies").rmdir()

        message = {"sender_service": "shop", "target_service": "search", "message_type": "large"}
        incompressible = base64.b85encode(random.Random(0).randbytes(800_000)).decode()
        body = json.dumps({**message, "content": incompressible}).encode()
        url = f"http://{leader.rest}/api/v1/messages"
        request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
        for _ in range(120):
            urllib.request.urlopen(request, timeout=30).close()

        follower.signal(signal.SIGCONT)
        fires(watcher, "MessageHubFollowerStuck")


def test_a_replica_that_has_lost_a_row(tmp_path: Path) -> None:
    with (
        cluster(tmp_path, [{}, {}]) as (leader, follower),
        watching(tmp_path / "watching", [follower]) as watcher,
    ):
        command(leader, "services", "register", "search", f"http://{nowhere()}")
        message = {"sender_service": "shop", "target_service": "search", "message_type": "made", "content": 1}
        headers = {"Content-Type": "application/json", "Idempotency-Key": "once"}
        url = f"http://{leader.rest}/api/v1/messages"
        request = urllib.request.Request(url, json.dumps(message).encode(), headers)
        urllib.request.urlopen(request, timeout=30).close()

        def lose_key() -> bool:
            # A list commits what the node has applied.
            command(follower, "messages", "list")
            with closing(sqlite3.connect(follower.data / "messages/db/messages-0.db")) as database, database:
                return database.execute("DELETE FROM idempotency_log").rowcount == 1

        until("the follower has lost the key", lose_key)
        urllib.request.urlopen(request, timeout=30).close()
        fires(watcher, "MessageHubReplicasDiffer", group="messages")


def test_nodes_that_die(nodes: list[Node], prometheus: Prometheus) -> None:
    nodes[2].kill()
    fires(prometheus, "MessageHubNodeDown", instance=nodes[2].rest)
    sender = Sender(nodes[0])

    def falls_behind() -> bool:
        for _ in range(100):
            sender.send("billing")
        return bool(prometheus.query("hub_raft_follower_lag_entries > 100"))

    until("the follower is behind", falls_behind)
    fires(prometheus, "MessageHubFollowerBehind", group="messages")
    nodes[1].kill()
    fires(prometheus, "MessageHubNodeNotReady", instance=nodes[0].rest, check="messages")
    fires(prometheus, "MessageHubNoLeader", group="messages")

    def fail() -> bool:
        get(f"http://{nodes[0].rest}/api/v1/services?consistency=strong")
        assert Sender(nodes[0]).send("billing") == 503
        return any(found["alertname"] == "MessageHubRequestsFail" for found in prometheus.firing())

    until("MessageHubRequestsFail fires", fail)
    SEEN.add("MessageHubRequestsFail")


def test_no_alert_was_left_out() -> None:
    assert {rule["alert"] for rule in rules("alerts.rules.yml")} == SEEN
