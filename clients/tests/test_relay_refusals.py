"""Rows that wait for a person: reused idempotency keys, and broken JSON."""

import json
import math

import pytest

from relays import assert_rows_pass, contents, message, only_sqlite
from support import until


@pytest.mark.parametrize("batch", ["same", "later"])
def test_a_reused_idempotency_key_is_retried_only_when_a_person_asks(server, outbox, target, batch):
    first, second = (message(target, number, "a", idempotency_key=target.service) for number in (1, 2))

    with outbox.relay(server.env) as relay:
        if batch == "same":
            outbox.insert(first, second)
        else:
            outbox.insert(first)
            outbox.wait_for()
            outbox.insert(second)
        outbox.insert(message(target, 3, "a"))
        outbox.wait_for("refused", "blocked")
        relay.expect("row 2 ")
        assert outbox.column("retry_at")[0] is None
        assert contents(target) == [1]

        # From now on, the hub would accept a retry, as it does once it has forgotten the key.
        outbox.execute("UPDATE hub_outgoing SET message = ? WHERE id = 2", message(target, 2, "a"))
        assert_rows_pass(outbox, target)

        outbox.execute("UPDATE hub_outgoing SET retry_at = CURRENT_TIMESTAMP WHERE id = 2")
        outbox.wait_for()
    assert contents(target) == [2, 3]


@only_sqlite
def test_later_sagas_with_a_reused_idempotency_key_are_refused_and_not_retried(server, outbox, target):
    for content in range(10):
        step = {
            "name": "pay",
            "target_service": target.service,
            "action": {"message_type": "t", "content": content},
        }
        outbox.insert(json.dumps({"saga": {"steps": [step]}, "idempotency_key": target.service}))

    with outbox.relay(server.env):
        outbox.wait_for(*["refused"] * 9)
        until(lambda: outbox.column("retry_at") == [None] * 9)
    assert outbox.column("id") == list(range(2, 11))
    assert len(target.call("GET", f"/sagas?idempotency_key={target.service}")["items"]) == 1


def test_a_row_that_is_too_large_to_read_blocks_its_key(server, outbox, target):
    huge = {"target_service": target.service, "content": "x" * (65 << 20), "ordering_key": "a"}
    outbox.insert(json.dumps(huge), message(target, "later", "a"))

    with outbox.relay(server.env):
        outbox.wait_for("refused", "blocked")
    assert contents(target) == []


def test_a_row_with_broken_json_blocks_its_key(server, outbox, target):
    broken = {
        "nan": message(target, math.nan, "nan"),
        "nested": message(target, {"ordering_key": "free", "limit": -math.inf}, "nested"),
        "cut": message(target, 0, "cut")[:-1],
        "comma": message(target, [0], "comma").replace("]", ",]"),
        "newline": message(target, "a\nb", "newline").replace(r"\n", "\n"),
    }
    for key, row in broken.items():
        outbox.insert(row, message(target, key, key))

    with outbox.relay(server.env):
        assert_rows_pass(outbox, target)
        outbox.wait_for(*["refused", "blocked"] * len(broken))

        outbox.execute("DELETE FROM hub_outgoing WHERE status = 'refused'")
        outbox.wait_for()
    assert sorted(contents(target)) == sorted(broken)


@pytest.mark.parametrize("mode", ["", "DEFERRABLE INITIALLY DEFERRED"])
def test_a_row_that_a_foreign_key_keeps_is_sent_once_and_holds_up_no_other(server, outbox, target, mode):
    outbox.insert(*(message(target, number, "a") for number in range(5)))
    outbox.execute(f"CREATE TABLE receipts (outgoing_id BIGINT REFERENCES hub_outgoing (id) {mode})")
    outbox.execute("INSERT INTO receipts VALUES (2)")

    with outbox.relay(server.env) as relay:
        relay.expect("row 2 .*is sent, but cannot be deleted")
        outbox.wait_for("refused")

    assert outbox.column("retry_at") == [None]
    assert contents(target) == list(range(5))
