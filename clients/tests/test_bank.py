"""A transfer debits with `once`, and sends its credit through the outbox, while faults strike at random."""

import os
import random
import signal
import time
from contextlib import ExitStack

import pytest

from message_hub.testing import HubServer
from support import effects, message_leader, service, until

ROUNDS = 10 if os.environ.get("HUB_LONG") == "1" else 1
LEASE = 4
TRANSFERS_PER_FAULT = 25


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
@pytest.mark.parametrize("variant", ["python:pull", "node:pull", "go:pull"])
def test_each_transfer_takes_effect_exactly_once(variant, database, tmp_path):
    db, env = database
    rng = random.Random(1)
    faults = [signal.SIGTERM, signal.SIGKILL, "database", "outage"] * ROUNDS
    rng.shuffle(faults)

    with HubServer() as server, ExitStack() as processes:
        hub = server.client("teller")
        _, node = message_leader(hub, server.folder / "data")
        if variant == "go:pull":
            db.execute(server.run("relay", "--database", env["POSTGRES"], "--print-schema"))
            server.relay(env["POSTGRES"], sender="bank")

        def start():
            worker = processes.enter_context(
                service(server, variant, tmp_path, "bank", LEASE, PGAPPNAME="bank", **env)
            )
            worker.expect("calling the hub")
            return worker

        def busy_connections():
            sql = "SELECT pid FROM pg_stat_activity WHERE application_name = 'bank' AND state <> 'idle'"
            return db.execute(sql).fetchall()

        workers = [start(), start()]
        for index, fault in enumerate(faults):
            numbers = range(index * TRANSFERS_PER_FAULT, (index + 1) * TRANSFERS_PER_FAULT)
            transfer = {"sender_service": "teller", "target_service": "bank", "message_type": "transfer"}
            hub.call("POST", "/messages/batch", [transfer | {"content": number} for number in numbers])
            until(busy_connections)
            time.sleep(rng.uniform(0, 0.2))

            if fault == "database":
                sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'bank'"
                assert (True,) in db.execute(sql).fetchall()
            elif fault == "outage":
                os.kill(node, signal.SIGSTOP)
                time.sleep(LEASE + 1)
                os.kill(node, signal.SIGCONT)
            else:
                victim = workers.pop(rng.randrange(2))
                victim.send_signal(fault)
                assert victim.wait(60) == (0 if fault == signal.SIGTERM else -fault)
                workers.append(start())

        server.wait_until_idle(120)
        until(lambda: not hub.call("GET", "/messages?status=held")["items"])
        server.wait_until_idle(120)
        assert [worker.poll() for worker in workers] == [None, None]
        assert hub.call("GET", "/dead-letters")["items"] == []

    numbers = range(len(faults) * TRANSFERS_PER_FAULT)
    assert effects(db) == sorted(f"{side} {number}" for side in ("debit", "credit") for number in numbers)
