"""What a snooze tells the hub, without a hub."""

import asyncio
import pickle
from datetime import timedelta

import pytest

from message_hub import NotAcceptedError, Receiver, Snooze
from message_hub._leases import Lease, Leases
from message_hub._outcome import classify
from message_hub._receiver import _respond
from message_hub.testing import deliver
from message_hub.testing._failures import Failures


class FakeTransport:
    def __init__(self, knows_snooze):
        self.knows_snooze = knows_snooze
        self.accepted = []

    async def run(self, call):
        if "snooze" in call.body and not self.knows_snooze:
            errors = [{"pointer": "/snooze", "detail": "is not a known field"}]
            raise NotAcceptedError("refused", {"status": 422, "code": "HUB-1003", "errors": errors})
        self.accepted.append(call.body)


def test_a_snooze_needs_a_delay():
    with pytest.raises(ValueError, match="needs a delay"):
        Snooze("busy")


def test_a_snooze_survives_pickling():
    copy = pickle.loads(pickle.dumps(Snooze("quota", after=60)))
    assert (type(copy), str(copy), copy.after) == (Snooze, "quota", 60)


@pytest.mark.parametrize(("after", "seconds"), [(timedelta(minutes=1), "60"), (0, "1"), (1e9, "43200")])
def test_a_pushed_message_is_snoozed_with_both_headers(after, seconds):
    response = _respond("id", Snooze(after))
    headers = dict(response.headers())
    assert (response.status, headers["hub-snooze"], headers["retry-after"]) == (423, seconds, seconds)


@pytest.mark.parametrize(("knows_snooze", "fields"), [(True, {"snooze": True}), (False, {})])
def test_a_nack_snoozes_or_falls_back_to_a_delayed_retry(knows_snooze, fields):
    transport = FakeTransport(knows_snooze)
    failure = classify("id", Snooze("quota", after=60))

    asyncio.run(Leases(None, transport, 30).nack(Lease("id", 1), failure))

    expected = {"attempt": 1, "reject": False, "reason": "quota", "delay_seconds": 60, **fields}
    assert transport.accepted == [expected]


def test_deliver_raises_the_snooze_of_a_handler():
    receiver = Receiver()
    receiver.on("t")(lambda _: Snooze(60))
    with pytest.raises(Snooze):
        deliver(receiver, "t", None)


def test_a_snooze_does_not_fail_a_test_that_raises_errors():
    failures = Failures()
    failures.observe(Snooze(60))
    failures.raise_first()
