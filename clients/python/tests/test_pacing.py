"""What a consumer asks for, starts and reports, without a hub."""

import json
from datetime import datetime, timezone

import pytest

from message_hub import Message
from message_hub._outcome import DROPPED_REPLY, Failure
from message_hub._pacing import Pacer
from message_hub._reports import ack, log_refusals, nack, release

# Powers of two, so that the arithmetic is exact.
ROUND_TRIP = 1 / 64
QUICK = 1 / 256


def messages(names, attempt=1):
    return [Message(name, "t", None, "shop", {}, datetime.now(timezone.utc), attempt) for name in names]


def respond(pacer, fetch, names, *, attempt=1, running=(), round_trip=ROUND_TRIP):
    pacer.on_response(fetch, messages(names, attempt), running, -round_trip, 0)
    return started(pacer)


def started(pacer, now=0):
    return "".join(received.message.id for received in pacer.take_startable(now))


def end(pacer, name, seconds=QUICK):
    pacer.on_handler_end(seconds)
    pacer.report(ack(name, 1, "null"))


def asked(fetch):
    return fetch.max, fetch.ahead, [f"{report.action} {report.message_id}" for report in fetch.reports]


def running_b_and_c(handler_time=QUICK, round_trip=ROUND_TRIP, lease_seconds=30):
    """With two slots, and with both times measured."""
    pacer = Pacer(2, lease_seconds)
    respond(pacer, pacer.next_fetch(), "ab")
    end(pacer, "a", handler_time)
    assert respond(pacer, pacer.next_fetch(), "c", round_trip=round_trip) == "c"
    return pacer


def with_e_and_f_waiting(**options):
    pacer = running_b_and_c(**options)
    end(pacer, "b")
    assert respond(pacer, pacer.next_fetch(), "def") == "d"
    return pacer


def test_one_long_poll_holds_the_free_slots_while_results_go_beside_it():
    pacer = Pacer(3, 30)
    assert respond(pacer, pacer.next_fetch(), "a") == "a"
    assert asked(pacer.next_fetch()) == (2, 0, [])
    assert pacer.next_fetch() is None

    end(pacer, "a")
    report = pacer.next_fetch()
    assert asked(report) == (1, 0, ["ack a"])
    respond(pacer, report, "")
    assert pacer.next_fetch() is None


def test_a_consumer_without_a_free_slot_or_a_result_makes_no_call():
    assert running_b_and_c().next_fetch() is None


@pytest.mark.parametrize(
    ("handler_time", "round_trip", "ahead"),
    [(QUICK, ROUND_TRIP, 16), (1 / 16, 60, 6), (1 / 8, 60, 0), (0, ROUND_TRIP, 1000)],
)
def test_it_fetches_ahead_what_quick_handlers_start_in_two_round_trips(handler_time, round_trip, ahead):
    pacer = running_b_and_c(handler_time, round_trip)
    end(pacer, "b", handler_time)
    assert asked(pacer.next_fetch()) == (1, ahead, ["ack b"])


def test_what_waits_takes_a_free_slot_first_and_counts_like_what_is_asked_for():
    pacer = with_e_and_f_waiting()
    end(pacer, "c")
    assert started(pacer) == "e"
    assert asked(pacer.next_fetch()) == (0, 15, ["ack c"])

    end(pacer, "d")
    assert started(pacer) == "f"
    assert asked(pacer.next_fetch()) == (0, 1, ["ack d"])


def test_results_gather_behind_two_calls():
    pacer = Pacer(4, 30)
    respond(pacer, pacer.next_fetch(), "abcd")
    calls = []
    for name in "abcd":
        end(pacer, name)
        calls.append(pacer.next_fetch())
    assert calls[2:] == [None, None]

    respond(pacer, calls[0], "")
    assert asked(pacer.next_fetch())[2] == ["ack c", "ack d"]


def test_no_long_poll_takes_the_slots_from_a_call_that_only_fetches_ahead():
    pacer = with_e_and_f_waiting()
    end(pacer, "c")
    started(pacer)
    slow = pacer.next_fetch()
    for name in "def":
        end(pacer, name)
        started(pacer)
    respond(pacer, pacer.next_fetch(), "")

    assert pacer.next_fetch() is None
    assert respond(pacer, slow, "gh") == "gh"


@pytest.mark.parametrize(("lease_seconds", "limit"), [(30, 0.5), (1, 1 / 3)])
def test_what_has_waited_too_long_is_released_and_ends_the_fetching_ahead(lease_seconds, limit):
    pacer = with_e_and_f_waiting(lease_seconds=lease_seconds)
    end(pacer, "c")
    assert started(pacer, limit) == "e"
    end(pacer, "d")
    assert started(pacer, limit + 0.01) == ""
    assert asked(pacer.next_fetch()) == (1, 0, ["ack c", "ack d", "release f"])


def test_a_shutdown_releases_what_waits_and_what_arrives_and_asks_for_nothing():
    pacer = with_e_and_f_waiting()
    end(pacer, "c")
    pacer.is_stopping = True
    assert started(pacer) == ""
    fetch = pacer.next_fetch()
    assert asked(fetch) == (0, 0, ["ack c", "release e", "release f"])
    assert pacer.unconfirmed
    respond(pacer, fetch, "")
    assert (pacer.unconfirmed, pacer.next_fetch()) == ([], None)

    idle = Pacer(1, 30)
    poll = idle.next_fetch()
    idle.is_stopping = True
    assert respond(idle, poll, "a") == ""
    assert asked(idle.next_fetch()) == (0, 0, ["release a"])


def test_a_message_that_runs_or_waits_already_starts_once():
    pacer = with_e_and_f_waiting()
    end(pacer, "c")
    assert respond(pacer, pacer.next_fetch(), "de", attempt=2, running={"d"}) == "f"

    end(pacer, "d")
    end(pacer, "f")
    assert [(message.id, message.attempt) for message, _ in pacer.take_startable(0)] == [("e", 2)]


@pytest.mark.parametrize(("keeps_reports", "reports"), [(True, ["ack b"]), (False, [])])
def test_a_failed_call_frees_its_slots_and_can_keep_its_results(keeps_reports, reports):
    pacer = running_b_and_c()
    end(pacer, "b")
    pacer.on_failure(pacer.next_fetch(), keeps_reports=keeps_reports)
    assert asked(pacer.next_fetch()) == (1, 16, reports)


@pytest.mark.parametrize(
    ("reply", "fitting"), [("null", 1000), (json.dumps("x" * 60_000), 8)], ids=["none", "large"]
)
def test_a_call_has_at_most_1000_results_and_512_kib(reply, fitting):
    pacer = Pacer(1, 30)
    for _ in range(fitting + 1):
        pacer.report(ack("a", 1, reply))
    assert [len(pacer.next_fetch().reports) for _ in range(2)] == [fitting, 1]


def test_a_call_that_leaves_results_behind_asks_for_no_message():
    pacer = Pacer(1, 30)
    for _ in range(1001):
        pacer.report(ack("a", 1, "null"))
    assert [pacer.next_fetch().max for _ in range(2)] == [0, 1]


@pytest.mark.parametrize("reply", [DROPPED_REPLY, "{not json", "NaN"])
def test_a_reply_that_cannot_be_sent_does_not_spoil_its_call(reply):
    assert json.loads(ack("a", 2, reply).body) == {
        "id": "a",
        "attempt": 2,
        "action": "ack",
        "reply_dropped": True,
    }


def test_a_refused_result_is_logged_unless_its_lease_has_only_ended(caplog):
    conflict = {"code": "HUB-1203", "status": 409, "detail": "conflict"}
    failure = Failure("retry", "busy")
    reports = [
        ack("a", 1, "1"),
        ack("b", 1, "1"),
        nack("c", 1, failure),
        release("d", 1),
        nack("e", 1, failure),
    ]
    log_refusals(
        reports, [{"id": "a"}, conflict, conflict, conflict, {"code": "HUB-1003", "detail": "invalid"}]
    )
    assert caplog.messages == [
        "the hub refused the ack of b: conflict",
        "the hub refused the nack of e: invalid",
    ]
