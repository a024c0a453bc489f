"""Participants of transactions and sagas, `once` and the outbox, on SQLite and PostgreSQL."""

import json
import signal
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg
import pytest

from message_hub import ReplyError, RolledBackError
from support import SECRET, effects, http, pull_service, record_delivery, service, signed, unique_name, until

VARIANTS = ["python:asgi", "node:express"]
# Go has no participants and no held messages. Its `Prune` always asks the hub, and has tests of its own.
also_in_go = pytest.mark.parametrize("start", [*VARIANTS, "go:push"], indirect=True)


@pytest.fixture(params=VARIANTS)
def start(request, server, database, tmp_path):
    return partial(service, server, request.param, tmp_path, **database[1])


def test_a_participant_passes_the_check_and_runs_each_step_once(server, start, db):
    with start() as target:
        server.run("participant", "check", target.url, "--secret", f"whsec_{SECRET}==", "--timeout", "60s")
    steps = effects(db)
    [(committed,)] = db.execute("SELECT count(*) FROM hub_branch WHERE state = 'committed'")
    assert steps.count("commit") == committed > 0
    assert steps.count("prepare") == committed + steps.count("abort")


def test_a_no_leaves_no_change_and_a_yes_survives_a_failed_commit_and_a_restart(hub, start, db, tmp_path):
    (tmp_path / "commit-fails").touch()
    with start() as target:
        with pytest.raises(RolledBackError, match="refused"), hub.transaction() as transaction:
            transaction.enlist(target.name, {"refuse": True})
        assert effects(db) == []
        with hub.transaction() as transaction:
            transaction.enlist(target.name)
        target.expect("commit failed")
    assert effects(db) == ["prepare"]
    (tmp_path / "commit-fails").unlink()
    with start(target.name):
        until(lambda: hub.call("GET", f"/transactions/{transaction.result['id']}")["status"] == "committed")
    assert effects(db) == ["commit", "prepare"]


def test_recover_follows_decisions_and_prune_keeps_undecided_branches(hub, start, db):
    committed, aborted, undecided = (
        hub.call("POST", "/transactions", {"timeout_seconds": 600})["id"] for _ in range(3)
    )
    hub.call("POST", f"/transactions/{committed}/commit")
    hub.call("POST", f"/transactions/{aborted}/rollback")
    unknown = "00000000-0025-8815-92e1-0d3c4fef07c8"
    with start() as target:
        for transaction in (committed, aborted, undecided, unknown):
            db.execute(
                "INSERT INTO hub_branch (updated_at, tx_id, branch_id, state, epoch, deadline, metadata)"
                f" VALUES ('2020-01-01', '{transaction}', 'b', 'prepared', 1, '2020-01-01', '[{{}},{{}}]')"
            )
        assert hub.request(target.name, "recover", None) == [unknown]
        assert effects(db) == ["abort", "commit"]
        db.execute("UPDATE hub_branch SET updated_at = '2020-01-01' WHERE state = 'aborted'")
        hub.request(target.name, "prune", None)
    assert {row[0] for row in db.execute("SELECT tx_id FROM hub_branch")} == {committed, undecided, unknown}


def test_prune_deletes_the_steps_of_a_saga_only_if_the_hub_says_that_it_has_ended(server, hub, start, db):
    worker = pull_service(server).service
    step = {"name": "pay", "target_service": worker, "action": {"message_type": "pay", "content": None}}
    running, aborted = hub.start_saga([step]), hub.start_saga([step])
    hub.call("POST", f"/sagas/{aborted}/abort")
    assert hub.wait_for_saga(aborted)["status"] == "compensated"

    def sagas():
        return {saga for (saga,) in db.execute("SELECT saga_id FROM hub_saga_step")}

    with start() as target:
        for saga in (running, aborted):
            db.execute(
                "INSERT INTO hub_saga_step (updated_at, saga_id, step, state)"
                f" VALUES ('2020-01-01', '{saga}', 'pay', 'done')"
            )
        hub.request(target.name, "prune", None)
        assert sagas() == {running, aborted}
        target.expect("keeps the old steps")

        hub.request(target.name, "prune-with-hub", None)
        assert sagas() == {running}


@also_in_go
def test_once_takes_effect_once_across_replicas_and_not_after_a_failure(server, start, db):
    def post(delivery, target):
        return http.post(f"{target.url}/messages", headers=delivery[0], content=delivery[1])

    with start() as one, start() as other, ThreadPoolExecutor() as pool:
        failing = record_delivery(server, "once", "fail")
        assert [post(failing, one).status_code for _ in range(2)] == [409, 409]
        first, second = pool.map(partial(post, record_delivery(server, "once", None)), [one, other])
    assert first.json() == second.json() in (one.pid, other.pid)
    assert effects(db) == ["once"]


@also_in_go
def test_a_saga_step_takes_effect_once_in_whatever_order_its_messages_arrive(server, start, db):
    envelope = json.loads(record_delivery(server, "step", None)[1])

    def post(phase, saga, content, **replies):
        """The status, the reply, and the effects. Each message has a new id, as after an operator's retry."""
        context = {"id": saga, "step": "pay", "phase": phase, "replies": replies}
        message = envelope | {"id": unique_name(), "content": content, "saga": context}
        body = json.dumps(message).encode()
        db.execute("DELETE FROM effects")
        response = http.post(f"{target.url}/messages", headers=signed(message["id"], body), content=body)
        return response.status_code, response.json() if response.content else None, effects(db)

    act, compensate = partial(post, "action"), partial(post, "compensation")
    nothing_to_undo = (204, None, [])
    sold_out = (422, {"reason": "sold out"}, [])
    too_late = (422, {"reason": "the step is compensated already"}, [])
    with start() as target:
        assert act("repeated", "fail")[::2] == (409, [])
        assert act("repeated", "receipt") == (200, "receipt", ["action -"])
        assert act("repeated", "other") == (200, "receipt", [])
        assert compensate("repeated", "refuse") == sold_out
        assert compensate("repeated", "ok") == (204, None, ["compensation receipt"])
        assert compensate("repeated", "ok") == nothing_to_undo
        assert act("repeated", "ok") == too_late

        assert compensate("overtaken", "ok") == nothing_to_undo
        assert act("overtaken", "ok") == too_late

        assert act("refused", "refuse") == sold_out
        assert act("refused", "ok") == sold_out
        assert compensate("refused", "ok") == nothing_to_undo

        status, reply, done = compensate("unrecorded", "ok", pay="receipt")
        assert (status, done) == (422, [])
        assert "has no record" in reply["reason"]


def test_an_outbox_delivers_exactly_what_was_committed_wherever_its_sender_dies(server, hub, start, db):
    sender = unique_name()
    points = ["held", "committed", "error", "nowhere"]
    for point in points:
        server.client(f"{sender}.{point}").register(delivery={"mode": "pull"})

    def order(point):
        return sender, "outbox", {"at": point, "target": f"{sender}.{point}"}

    def statuses(point):
        return [
            message["status"]
            for message in hub.call("GET", f"/messages?target_service={sender}.{point}")["items"]
        ]

    for point in ["held", "committed"]:
        with start(sender) as target:
            hub.send(*order(point), max_retries=0)
            assert target.wait(120) == -signal.SIGKILL
        until(lambda point=point: statuses(point) == ["held"] * 2)
    with start(sender):
        hub.request(*order("nowhere"))
        with pytest.raises(ReplyError):
            hub.request(*order("error"))
        until(
            lambda: list(map(statuses, points)) == [["cancelled"] * 2, ["pending"] * 2, [], ["pending"] * 2]
        )
    assert effects(db) == ["outbox"] * 2


def test_a_check_back_that_comes_first_keeps_the_transaction_from_committing(start, db):
    with start() as target:
        headers = signed("late", b"")
        assert http.get(f"{target.url}/outbox/check", headers=headers).json() == {"state": "aborted"}
    with pytest.raises((sqlite3.IntegrityError, psycopg.IntegrityError)):
        db.execute("INSERT INTO hub_outbox (message_id) VALUES ('late')")
