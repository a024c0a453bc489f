"""Rows that start, signal and abort sagas: their order, and those that have no effect."""

import json
import re
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from message_hub import Hub, schema
from message_hub.testing import HubServer
from message_hub.types import SagaView
from relays import LISTEN, Outbox, Relay, drain, only_sqlite
from support import until


@pytest.fixture
def relay(server: HubServer, outbox: Outbox, target: Hub) -> Iterator[Relay]:
    """It sends as `target`, so each test has keys of its own."""
    with outbox.relay(server.env, LISTEN, sender=target.service) as relay:
        yield relay


def start(*steps: dict[str, Any], key: str | None = "order-7", **fields: str) -> str:
    """The saga runs `steps`, and then waits for an approval."""
    approve = {"name": "approve", "wait": {"timeout_seconds": 3600}}
    return json.dumps({"saga": {"steps": [*steps, approve]}, **({"key": key} if key else {}), **fields})


def pay(target: Hub) -> dict[str, Any]:
    action, compensation = ({"message_type": name, "content": None} for name in ["charge", "refund"])
    return {"name": "pay", "target_service": target.service, "action": action, "compensation": compensation}


def signal(value: str, step: str = "approve", **address: str) -> str:
    return json.dumps({"saga_signal": {"step": step, "value": value}, **(address or {"key": "order-7"})})


def abort(**fields: str) -> str:
    return json.dumps({"saga_abort": {}, "key": "order-7", **fields})


def send(outbox: Outbox, *rows: str) -> None:
    outbox.insert(*rows)
    outbox.wait_for()


def sagas(target: Hub) -> list[SagaView]:
    """Oldest first."""
    items = target.call("GET", f"/sagas?key=order-7&sender_service={target.service}")["items"]
    return [target.call("GET", f"/sagas/{item['id']}") for item in reversed(items)]


def wait_for_sagas(target: Hub, *statuses: str) -> list[SagaView]:
    until(lambda: tuple(saga["status"] for saga in sagas(target)) == statuses)
    return sagas(target)


def handle(target: Hub, message_type: str) -> None:
    assert [one["message_type"] for one in until(lambda: drain(target))] == [message_type]


def ignored(relay: Relay) -> dict[str, int]:
    """The reasons that have been counted."""
    counts = re.findall(
        r'^hub_relay_ignored_total\{reason="(\w+)"\} (\d+)$', relay.get("/metrics").text, re.M
    )
    assert counts, "the metric is missing"
    return {reason: int(count) for reason, count in counts if count != "0"}


def assert_ignored(relay: Relay, row: int, reason: str, detail: str) -> None:
    relay.expect(rf"row {row} has no effect, and is deleted: .*{detail}")
    assert ignored(relay) == {reason: 1}


def assert_stays(outbox: Outbox, relay: Relay, row: int, reason: str) -> None:
    """The row is the only one that is left, and gets no retry."""
    outbox.wait_for("refused")
    assert [outbox.column(name) for name in ["id", "retry_at", "blocked_key"]] == [[row], [None], [None]]
    assert re.search(reason, outbox.column("last_error")[0])
    assert ignored(relay) == {}


def test_the_rows_of_a_key_go_out_in_order(outbox: Outbox, relay: Relay, target: Hub) -> None:
    send(outbox, start(), abort(), start(), signal("yes"))

    first, second = wait_for_sagas(target, "compensated", "completed")
    assert first["cause"] == "aborted"
    assert second["steps"][0]["signal"]["value"] == "yes"
    assert ignored(relay) == {}


@only_sqlite
def test_a_double_click_is_deleted_logged_and_counted(outbox: Outbox, relay: Relay, target: Hub) -> None:
    send(outbox, start(), start())

    [saga] = sagas(target)
    assert saga["status"] == "running"
    assert_ignored(relay, 2, "key_held", saga["id"])


@only_sqlite
def test_a_start_that_differs_from_the_holder_of_its_key_stays(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    outbox.insert(start(), start(pay(target)), signal("yes"))

    [saga] = wait_for_sagas(target, "completed")
    assert_stays(outbox, relay, 2, f"HUB-1704.*{saga['id']}.*differs")


@only_sqlite
def test_a_completed_saga_keeps_its_key(outbox: Outbox, relay: Relay, target: Hub) -> None:
    send(outbox, start(), signal("yes"))
    [saga] = wait_for_sagas(target, "completed")

    send(outbox, start())

    assert len(sagas(target)) == 1
    assert_ignored(relay, 3, "key_held", saga["id"])


@only_sqlite
def test_a_start_is_retried_while_the_holder_compensates(outbox: Outbox, relay: Relay, target: Hub) -> None:
    send(outbox, start(pay(target)))
    handle(target, "charge")

    outbox.insert(abort(), start(), signal("yes"))
    outbox.wait_for("refused", "blocked")
    assert "HUB-1704" in outbox.column("last_error")[0]
    wait_for_sagas(target, "compensating")

    handle(target, "refund")
    outbox.wait_for()
    wait_for_sagas(target, "compensated", "completed")
    assert ignored(relay) == {}


def test_a_late_signal_by_key_stays_and_blocks_no_other_row(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    outbox.insert(start(), abort(), signal("paid"), start(), signal("yes"))

    late, second = wait_for_sagas(target, "compensated", "completed")
    assert late["steps"][0].keys() & {"signal", "late_signal"} == {"late_signal"}
    assert second["steps"][0]["signal"]["value"] == "yes"
    assert_stays(outbox, relay, 3, f"HUB-1705.*{late['id']}.*is undone")


@pytest.mark.parametrize(
    ("step", "has_records", "is_deleted"),
    [("pay", True, True), ("pay", False, False), ("approve", True, False)],
)
def test_a_late_signal_by_id_is_deleted_only_if_the_compensation_of_its_step_has_seen_it(
    server: HubServer, outbox: Outbox, target: Hub, step: str, has_records: bool, is_deleted: bool
) -> None:
    if has_records:
        sql = schema.sql("sqlite" if outbox.is_sqlite else "postgresql")
        (outbox.db.executescript if outbox.is_sqlite else outbox.db.execute)(sql)

    with outbox.relay(server.env, LISTEN, sender=target.service) as relay:
        send(outbox, start(pay(target) | {"wait": {"timeout_seconds": 3600}}))
        handle(target, "charge")
        send(outbox, abort())
        handle(target, "refund")
        [saga] = wait_for_sagas(target, "compensated")

        outbox.insert(signal("paid", step, saga_id=saga["id"]))
        if is_deleted:
            outbox.wait_for()
            assert_ignored(relay, 3, "late_signal", saga["id"])
        else:
            assert_stays(outbox, relay, 3, "HUB-1705")


@only_sqlite
def test_a_late_rejection_is_deleted(outbox: Outbox, relay: Relay, target: Hub) -> None:
    send(
        outbox,
        start(),
        abort(),
        json.dumps({"saga_signal": {"step": "approve", "reject": "no"}, "key": "order-7"}),
    )

    assert_ignored(relay, 3, "late_signal", sagas(target)[0]["id"])


@only_sqlite
def test_only_a_second_signal_that_differs_stays(outbox: Outbox, relay: Relay, target: Hub) -> None:
    outbox.insert(start(pay(target)), signal("first"), signal("first"), signal("second"))

    assert_stays(outbox, relay, 4, "HUB-1706")
    assert sagas(target)[0]["steps"][1]["signal"]["value"] == "first"


@only_sqlite
def test_an_abort_after_an_attempt_of_the_pivot_is_deleted_and_logged(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    action = {"message_type": "ship", "content": None}
    ship = {"name": "ship", "target_service": target.service, "action": action, "pivot": True}
    send(outbox, json.dumps({"saga": {"steps": [ship]}, "key": "order-7"}))
    path = f"/services/{target.service}/receive"
    [attempt] = until(lambda: target.call("POST", path, {"lease_seconds": 300})["messages"])

    # A slow hub accepts an abort before it has found out that it is too late.
    until(lambda: send(outbox, abort()) or ignored(relay))
    target.call("POST", "/messages/ack", {"ids": [attempt["id"]]})

    [saga] = wait_for_sagas(target, "completed")
    relay.expect(f"has no effect, and is deleted: .*{saga['id']}")
    assert ignored(relay).keys() == {"late_abort"}


def test_a_row_for_an_unknown_saga_or_step_stays_refused_and_blocks_nothing(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    unknown_id = signal("no", key="order-7", saga_id=str(uuid.uuid4()))
    outbox.insert(abort(), signal("no"), start(), signal("no", step="aprove"), unknown_id)
    outbox.wait_for(*["refused"] * 4)

    # Nor do they block the rows of a later round.
    outbox.insert(signal("yes"))
    [saga] = wait_for_sagas(target, "completed")
    outbox.wait_for(*["refused"] * 4)

    assert saga["steps"][0]["signal"]["value"] == "yes"
    assert outbox.column("id") == [1, 2, 4, 5]
    assert outbox.column("retry_at") == [None] * 4
    errors = outbox.column("last_error")
    assert ["HUB-1701" in error for error in errors] == [True, True, False, True]
    assert "undo what it confirms" in errors[1]
    assert "/step" in errors[2]
    assert ignored(relay) == {}


def test_a_row_for_an_unknown_step_blocks_nothing_even_if_it_has_waited_behind_another(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    outbox.insert('{"saga": {"steps": []}, "key": "order-7"}', signal("no", step="aprove"), start())
    outbox.wait_for("refused", "blocked", "blocked")

    outbox.execute("DELETE FROM hub_outgoing WHERE id = 1")

    wait_for_sagas(target, "running")
    outbox.wait_for("refused")


def test_rows_that_a_relay_without_saga_keys_has_refused_go_out_in_their_order(
    server: HubServer, outbox: Outbox, target: Hub
) -> None:
    # Such a relay sets no `blocked_key`, and the backoff of the abort may end first.
    outbox.insert(start(), abort())
    for row, year in [(1, 2999), (2, 2000)]:
        outbox.execute(
            f"UPDATE hub_outgoing SET status = 'refused', retry_at = '{year}-01-01 00:00:00' WHERE id = {row}"
        )

    with outbox.relay(server.env, sender=target.service):
        wait_for_sagas(target, "compensated")
        outbox.wait_for()


@only_sqlite
def test_a_repeated_abort_never_reaches_the_next_saga_of_its_key(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    cancel = abort(idempotency_key=f"cancel-{target.service}")
    send(outbox, start(), cancel)
    wait_for_sagas(target, "compensated")

    send(outbox, start(), cancel, signal("yes"))

    assert "cause" not in sagas(target)[1]
    wait_for_sagas(target, "compensated", "completed")


@only_sqlite
def test_the_idempotency_key_of_a_compensated_saga_stays_only_if_it_may_be_a_new_attempt(
    outbox: Outbox, relay: Relay, target: Hub
) -> None:
    checkout = start(key=None, idempotency_key=target.service)
    path = f"/sagas?idempotency_key={target.service}"
    send(outbox, checkout)
    [saga] = target.call("GET", path)["items"]
    target.abort_saga(id=saga["id"])
    assert target.wait_for_saga(saga["id"], timeout=120)["status"] == "compensated"

    def insert_written_after(seconds: int) -> None:
        written = datetime.fromisoformat(saga["created_at"]).astimezone(UTC) + timedelta(seconds=seconds)
        sql = "INSERT INTO hub_outgoing (message, created_at) VALUES (?, ?)"
        outbox.execute(sql, checkout, written.isoformat())

    insert_written_after(60)
    assert_stays(outbox, relay, 2, f"{saga['id']}.*name the saga with `key` alone")

    insert_written_after(0)
    assert_ignored(relay, 3, "compensated_repeat", saga["id"])
    assert len(target.call("GET", path)["items"]) == 1
