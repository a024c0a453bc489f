"""What a snooze tells the hub, without a hub."""

import pickle
from datetime import timedelta

import pytest

from message_hub import Receiver, Snooze
from message_hub._receiver import _respond
from message_hub.testing import deliver
from message_hub.testing._failures import Failures


def test_a_snooze_needs_a_delay():
    with pytest.raises(ValueError, match="needs a delay"):
        Snooze("busy")


def test_a_snooze_survives_pickling():
    copy = pickle.loads(pickle.dumps(Snooze("quota", after=60)))
    assert (type(copy), str(copy), copy.after) == (Snooze, "quota", 60)


@pytest.mark.parametrize(("after", "seconds"), [(timedelta(minutes=1), "60"), (0, "1"), (1e9, "43200")])
def test_a_pushed_message_is_snoozed_for_a_second_to_twelve_hours(after, seconds):
    response = _respond("id", Snooze(after))
    assert (response.status, dict(response.headers())["hub-snooze"]) == (423, seconds)


def test_deliver_raises_the_snooze_of_a_handler():
    receiver = Receiver()
    receiver.on("t")(lambda _: Snooze(60))
    with pytest.raises(Snooze):
        deliver(receiver, "t", None)


def test_a_snooze_does_not_fail_a_test_that_raises_errors():
    failures = Failures()
    failures.observe(Snooze(60))
    failures.raise_first()
