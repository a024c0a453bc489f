"""The relative times of a row count from its `created_at`, and a row that has expired stays."""

import os
from datetime import UTC, datetime, timedelta

import pytest

from message_hub import Hub
from message_hub.testing import HubServer
from relays import LISTEN, Outbox, contents, message, only_sqlite, proxy_to, rows_in
from support import until

HOUR = timedelta(hours=1)


def test_a_delay_and_a_time_to_live_count_from_the_row(
    server: HubServer, outbox: Outbox, target: Hub
) -> None:
    written = datetime.now(UTC).replace(microsecond=500_000) - HOUR
    outbox.insert(message(target, 1, delay_seconds=2 * 3600, ttl_seconds=3 * 3600))
    outbox.set_created_at(1, written)

    with outbox.relay(server.env):
        outbox.wait_for()

    [stored] = target.call("GET", f"/messages?target_service={target.service}")["items"]
    times = [datetime.fromisoformat(stored[field]) for field in ["deliver_at", "expires_at"]]
    assert times == [written + 2 * HOUR, written + 3 * HOUR]


@only_sqlite
def test_a_created_at_in_whole_seconds_makes_no_row_due_early(
    server: HubServer, outbox: Outbox, target: Hub
) -> None:
    before = datetime.now(UTC)
    outbox.insert(message(target, 1, delay_seconds=3600))

    with outbox.relay(server.env):
        outbox.wait_for()

    [stored] = target.call("GET", f"/messages?target_service={target.service}")["items"]
    assert datetime.fromisoformat(stored["deliver_at"]) >= before + HOUR


def test_an_expired_row_stays_without_a_retry_and_lets_its_key_go_on(
    server: HubServer, outbox: Outbox, target: Hub
) -> None:
    fixed = message(target, 2, "a", expires_at="2020-01-01T00:00:00Z")
    outbox.insert(message(target, 1, "a", ttl_seconds=600), fixed, message(target, 3, "a"))
    outbox.set_created_at(1, datetime.now(UTC) - HOUR)

    with outbox.relay(server.env, LISTEN) as relay:
        outbox.wait_for("refused", "refused")
        outbox.insert(message(target, 4, "a"))
        outbox.wait_for("refused", "refused")
        assert contents(target) == [3, 4]
        assert outbox.column("retry_at") == [None, None]
        assert all("has expired in the outbox" in error for error in outbox.column("last_error"))
        assert "\nhub_relay_expired_total 2\n" in relay.get("/metrics").text

        # The application has written a local time.
        outbox.set_created_at(1, datetime.now(UTC))
        outbox.execute("UPDATE hub_outgoing SET retry_at = CURRENT_TIMESTAMP WHERE id = 1")
        outbox.wait_for("refused")
    assert contents(target) == [1]


@only_sqlite
@pytest.mark.parametrize(("first", "second"), [("this", "this"), ("last", "this"), ("this", "last")])
def test_a_row_that_was_sent_before_a_crash_is_a_repeat_for_any_release_even_if_it_has_expired_since(
    server: HubServer, outbox: Outbox, target: Hub, first: str, second: str
) -> None:
    programs = {"this": "message-hub", "last": os.environ["MESSAGE_HUB_RELEASED"]}
    outbox.insert(message(target, 1, ttl_seconds=600), message(target, 2, delay_seconds=0, ttl_seconds=7200))

    with proxy_to(server, hangs=rows_in) as proxy, outbox.relay(proxy.env, program=programs[first]) as relay:
        until(proxy.unanswered_batches)
        relay.kill()
    assert outbox.column("status") == ["pending", "pending"]

    for row in (1, 2):
        outbox.set_created_at(row, datetime.now(UTC) - HOUR)
    with outbox.relay(server.env, program=programs[second]):
        until(lambda: "pending" not in outbox.column("status"))

    assert outbox.column("last_error") == []
    assert sorted(contents(target)) == [1, 2]
