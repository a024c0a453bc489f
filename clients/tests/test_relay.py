"""`message-hub relay` sends each committed row of `hub_outgoing` once, and each key in order."""

import json
import os
import random
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, closing

import psycopg
import pytest
from owner import owner_label

from relays import (
    IS_LONG,
    LISTEN,
    Outbox,
    contents,
    drain,
    message,
    node,
    only_postgres,
    only_sqlite,
    proxy_to,
    rows_in,
    token,
)
from support import PROJECT, ROOT, Process, effects, http, http_server, pull_service, run, until

ROUNDS = 10 if IS_LONG else 1
TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"


def test_a_row_is_sent_with_its_trace_and_correlation_id(server, outbox, target):
    outbox.insert(message(target, "plain", "a"))
    outbox.execute(
        "INSERT INTO hub_outgoing (message, traceparent, tracestate, correlation_id) VALUES (?, ?, ?, ?)",
        *("\ufeff" + message(target, "Zoë", "a"), TRACE, "a=b", "order 7"),
    )
    with outbox.relay(server.env) as relay:
        outbox.wait_for()
        relay.terminate()
        assert relay.wait(30) == 0

    plain, traced = drain(target)
    assert (plain["sender_service"], plain.get("traceparent"), plain["metadata"]) == ("shop", None, {})
    assert (traced["content"], traced["traceparent"], traced["tracestate"]) == ("Zoë", TRACE, "a=b")
    assert traced["metadata"] == {"correlation_id": "order 7"}


@pytest.mark.parametrize("repair", ["correct", "delete"])
def test_a_refused_row_blocks_only_its_key_until_it_is_repaired(server, outbox, target, repair):
    outbox.insert(message(target, 1, "a"), message(target, 2, "a", priority=99), message(target, 3, "a"))
    with outbox.relay(server.env):
        outbox.wait_for("refused", "blocked")
        outbox.insert(message(target, 4, "a"), message(target, 5, "b"))
        outbox.wait_for("refused", "blocked", "blocked")
        assert "/priority" in outbox.column("last_error")[0]
        assert sorted(contents(target)) == [1, 5]

        if repair == "correct":
            outbox.execute("UPDATE hub_outgoing SET message = ? WHERE id = 2", message(target, 2, "a"))
        else:
            outbox.execute("DELETE FROM hub_outgoing WHERE id = 2")
        outbox.wait_for()

    assert contents(target) == ([2, 3, 4] if repair == "correct" else [3, 4])


@only_postgres
def test_rows_pass_a_refused_row_whose_correction_is_not_committed(server, outbox, target):
    outbox.execute("INSERT INTO hub_outgoing (message, status, retry_at) VALUES ('', 'refused', now())")
    outbox.insert(message(target, "free"))

    with psycopg.connect(outbox.url) as operator:
        operator.execute("UPDATE hub_outgoing SET message = '{}' WHERE id = 1")
        with outbox.relay(server.env):
            outbox.wait_for("refused")


def test_rows_pass_more_refused_and_blocked_rows_than_fit_in_a_batch(server, outbox, target):
    outbox.insert(*(message(target, 0, f"{key:04}", priority=99) for key in range(1200)))
    outbox.insert(*(message(target, 0, "0000") for _ in range(1200)))
    outbox.insert(message(target, "behind", "1199"), message(target, "free"))

    with outbox.relay(server.env):
        assert until(lambda: contents(target)) == ["free"]
        outbox.execute("DELETE FROM hub_outgoing WHERE id = 1200")
        assert until(lambda: contents(target)) == ["behind"]


def test_rows_that_are_no_messages_stay_with_their_reason(server, outbox, target):
    reasons = {
        "{broken": "not JSON",
        f"{message(target, 1)},{message(target, 2)}": "not JSON",
        "": "not a JSON object",
        "{}": "/content",
        message(target, 0, "\0" + "".join(map(str, range(5000)))): "/ordering_key",
        message(target, "x" * 2_000_000): "/content",
        message(target, "x" * 5_000_000, "a"): "content of up to 1 MiB",
    }
    outbox.insert(*reasons, message(target, "behind", "a"), message(target, "free"))

    with outbox.relay(server.env, LISTEN) as relay:
        outbox.wait_for(*["refused"] * len(reasons), "blocked")
        url = relay.expect(r"listening on (\S+)\n")[1]
        outbox.execute("UPDATE hub_outgoing SET created_at = '2020-01-01 00:00:00' WHERE id = 1")

        until(
            lambda: (
                float(http.get(f"{url}/metrics").text.split("\nhub_relay_oldest_row_seconds ")[1].split()[0])
                > 1e8
            )
        )
        assert http.get(f"{url}/readyz").is_success

    for expected, reason in zip(reasons.values(), outbox.column("last_error")[:-1], strict=True):
        assert expected in reason
    assert contents(target) == ["free"]


@only_postgres
def test_a_row_that_commits_late_with_a_smaller_id_is_sent(server, outbox, target):
    with outbox.relay(server.env), psycopg.connect(outbox.url) as slow:
        slow.execute("INSERT INTO hub_outgoing (message) VALUES (%s)", [message(target, "slow")])
        outbox.insert(message(target, "quick"))
        assert until(lambda: contents(target)) == ["quick"]

        slow.commit()
        assert until(lambda: contents(target)) == ["slow"]


def test_a_truncate_during_a_send_neither_waits_nor_loses_the_row_with_the_same_id(server, outbox, target):
    is_sending, is_truncated = threading.Event(), threading.Event()

    def delay(path, headers, body):
        if rows_in(path, body):
            is_sending.set()
            is_truncated.wait(60)
        return http.post(server.url + path, headers=headers, content=body)

    outbox.insert(message(target, "before"))
    with http_server(delay) as url, outbox.relay(server.env | {"MESSAGE_HUB_URL": url}):
        assert is_sending.wait(60)

        if outbox.is_sqlite:
            outbox.db.executescript("DELETE FROM hub_outgoing; DELETE FROM sqlite_sequence")
        else:
            outbox.db.execute("SET lock_timeout = '1s'; TRUNCATE hub_outgoing RESTART IDENTITY")
        outbox.insert(message(target, "after"))
        assert outbox.column("id") == [1]

        is_truncated.set()
        outbox.wait_for()
        assert sorted(contents(target)) == ["after", "before"]


def test_a_standby_repeats_what_a_killed_relay_has_sent_under_the_same_id(server, outbox, target):
    outbox.insert(message(target, 1))
    with proxy_to(server, hangs=rows_in) as proxy, outbox.relay(proxy.env) as first:
        until(lambda: proxy.unanswered)
        with outbox.relay(server.env) as standby:
            standby.expect("relaying")
            assert outbox.column("status") == ["pending"]

            first.kill()
            outbox.wait_for()

    assert contents(target) == [1]


@only_sqlite
def test_rows_pass_a_target_that_is_over_its_rate_limit(outbox, tmp_path):
    with node(tmp_path, "limits.target_per_second=1") as hub:
        limited, other = pull_service(hub), pull_service(hub)
        # A batch that exceeds the burst takes the permits of the next minutes.
        limited.send_batch([json.loads(message(limited, 0))] * 500)
        outbox.insert(message(limited, 1, "a"), message(limited, 2, "a"), message(other, "free"))

        with outbox.relay(hub.env):
            outbox.wait_for("refused", "blocked")
        assert contents(other) == ["free"]


@only_sqlite
def test_rows_pass_a_full_target_and_follow_in_order_once_it_has_room(outbox, tmp_path):
    with node(tmp_path, "messages.backlog_limit=10") as hub:
        full, other = pull_service(hub), pull_service(hub)
        outbox.insert(*(message(full, number, "a") for number in range(30)), message(other, "free"))

        with outbox.relay(hub.env) as relay:
            relay.expect("was refused")
            assert contents(other) == ["free"]

            received = []
            until(lambda: received.extend(contents(full)) or len(received) >= 30)
            assert received == list(range(30))


@only_sqlite
def test_the_relay_waits_for_a_database_that_is_created_again(server, outbox, target, tmp_path):
    with outbox.relay(server.env, LISTEN) as relay:
        url = relay.expect(r"listening on (\S+)\nrelaying")[1]
        (tmp_path / "service.db").unlink()
        relay.expect("No such file")
        assert [http.get(url + probe).status_code for probe in ("/livez", "/readyz")] == [200, 503]

        with closing(sqlite3.connect(tmp_path / "service.db", isolation_level=None)) as db:
            Outbox(db, outbox.url, tmp_path).insert(message(target, 1))
        assert until(lambda: contents(target)) == [1]


def test_two_relays_work_behind_pgbouncer_and_through_a_failover(server, target, tmp_path):
    run("bash", ROOT / "deploy/servers", "test-images")
    options = [
        "--label",
        owner_label(),
        "-p",
        "127.0.0.1::5432",
        "-e",
        "POSTGRES_USER=test",
        "-e",
        "POSTGRES_DB=test",
    ]
    container = run("docker", "run", "-d", "--rm", *options, "message-hub/postgres-ha:17")

    with ExitStack() as stack:
        stack.callback(run, "docker", "rm", "--force", container)
        inside = ["docker", "exec", container]
        until(lambda: subprocess.run([*inside, "pg_isready", "-qh", "127.0.0.1"]).returncode == 0)
        run(*inside, "ha", "pooler", "max_prepared_statements=0")
        url = f"postgresql://test@{run('docker', 'port', container, '5432')}/test"
        db = stack.enter_context(psycopg.connect(url, autocommit=True, prepare_threshold=None))
        outbox = Outbox(db, url, tmp_path)

        # The standby has the rows, but never learns that they are sent.
        outbox.insert(*(message(target, number, "a") for number in range(5)))
        run(*inside, "ha", "stop-standby")
        relays = [stack.enter_context(outbox.relay(server.env)) for _ in range(2)]
        assert all(relay.expect("^relaying") for relay in relays)
        outbox.wait_for()

        run(*inside, "ha", "fail-over")
        until(lambda: subprocess.run([*inside, "psql", "-U", "test", "-c", "SELECT"]).returncode == 0)
        outbox.insert(message(target, 5, "a"))
        outbox.wait_for()

    assert contents(target) == list(range(6))


def test_each_committed_row_arrives_once_and_in_order_while_all_are_killed(outbox, tmp_path):
    rng = random.Random(1)
    victims = ["application", "relay", "standby", "hub"] * 2 * ROUNDS
    rng.shuffle(victims)

    with ExitStack() as stack:
        hub = stack.enter_context(node(tmp_path))
        target = pull_service(hub)
        writer = [sys.executable, PROJECT / "programs/outbox_writer.py", outbox.url, target.service]
        starters = {
            "application": lambda: Process(writer, tmp_path, os.environ),
            "relay": lambda: outbox.relay(hub.env),
            "standby": lambda: outbox.relay(hub.env),
        }
        running = {name: stack.enter_context(start()) for name, start in starters.items()} | {"hub": hub}
        starters["hub"] = lambda: node(tmp_path, port=hub.env["MESSAGE_HUB_URL"].rpartition(":")[2])

        def wait_for_commits():
            count = len(effects(outbox.db))
            until(lambda: len(effects(outbox.db)) > count)

        for victim in victims:
            wait_for_commits()
            time.sleep(rng.uniform(0, 0.4))
            running[victim].kill()
            assert running[victim].wait() == -signal.SIGKILL
            if victim == "hub":
                wait_for_commits()
            running[victim] = stack.enter_context(starters[victim]())

        wait_for_commits()
        running["application"].terminate()
        assert running["application"].wait(60) == 0
        outbox.wait_for()

        by_key = defaultdict(list)
        for one in drain(target):
            by_key[one["ordering_key"]].append(one["content"])

    assert all(names == sorted(names) for names in by_key.values())
    assert sorted(name for names in by_key.values() for name in names) == effects(outbox.db)


@only_sqlite
@pytest.mark.parametrize("release", ["this", "last"])
def test_a_saga_waits_for_a_relay_that_can_start_it_and_a_repeat_starts_no_second(
    server, outbox, target, release
):
    action = {"message_type": "t", "content": "step"}
    steps = [{"name": "pay", "target_service": target.service, "action": action}]
    row = json.dumps({"saga": {"steps": steps}, "idempotency_key": target.service})
    outbox.insert(row, message(target, "plain"))

    program = "message-hub" if release == "this" else os.environ["MESSAGE_HUB_RELEASED"]
    without_scope = server.env | {"MESSAGE_HUB_TOKEN": token(server, "shop")}
    with outbox.relay(without_scope, program=program):
        outbox.wait_for("refused")
    assert contents(target) == ["plain"]

    outbox.insert(row)
    with outbox.relay(server.env):
        outbox.wait_for()
    assert until(lambda: contents(target)) == ["step"]
    assert len(target.call("GET", f"/sagas?idempotency_key={target.service}")["items"]) == 1


@only_sqlite
def test_a_saga_row_stays_pending_while_the_hub_is_unavailable(server, outbox):
    starts = []

    def refuse_sagas(path, headers, body):
        if not path.endswith("/sagas"):
            return 204
        starts.append(body)
        return 503

    outbox.insert(json.dumps({"saga": {"steps": []}}))
    with http_server(refuse_sagas) as url, outbox.relay(server.env | {"MESSAGE_HUB_URL": url}):
        until(lambda: len(starts) > 1)

    assert outbox.column("status") == ["pending"]
