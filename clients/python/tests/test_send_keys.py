"""Which calls of a handler share a key with those of its retry."""

import contextvars
import multiprocessing
import uuid
from contextlib import suppress

import pytest

from message_hub import Hub, HubError, NotAcceptedError, Receiver, Retry
from message_hub._attempt import current_attempt
from message_hub.testing import deliver


@pytest.fixture
def hub(hub_server):
    with Hub("shop") as hub:
        hub.register(delivery={"mode": "pull"})
        yield hub


def fail_after(*runs, **options):
    """Runs each function in an attempt of the same message, which then fails."""
    message_id = str(uuid.uuid4())
    for attempt, run in enumerate(runs, 1):
        receiver = Receiver(**options)
        receiver.on("t")(lambda _, run=run: (run(), Retry()))
        with pytest.raises(Retry):
            deliver(receiver, "t", None, id=message_id, attempt=attempt)


def sent(hub):
    return len(hub.call("GET", "/messages?target_service=shop")["items"])


def test_a_call_that_the_handler_tries_again_keeps_its_key(hub):
    def send_at_the_second_try():
        with Hub("shop", token="wrong") as refused, pytest.raises(NotAcceptedError):
            refused.send("shop", "t", 1)
        hub.send("shop", "t", 1)

    fail_after(send_at_the_second_try, lambda: hub.send("shop", "t", 1))
    assert sent(hub) == 1


def test_a_send_after_a_repeat_with_the_key_of_an_error_is_another_message(hub, monkeypatch):
    keys = []

    def lose_response(call, **options):
        keys.append(call.key)
        raise HubError("no response")

    def send_two():
        with monkeypatch.context() as patch, suppress(HubError):
            patch.setattr(hub._transport, "_run", lose_response)
            hub.send("shop", "t", 1)
        hub.send("shop", "t", 1, idempotency_key=keys[-1])
        hub.send("shop", "t", 1)

    fail_after(send_two, send_two)
    assert sent(hub) == 2


def test_a_new_key_forces_a_send(hub):
    fail_after(*[lambda: hub.send("shop", "t", 1, idempotency_key=str(uuid.uuid4()))] * 2)
    assert sent(hub) == 2


def test_held_messages_and_transactions_keep_random_keys(hub):
    def send():
        with hub.outbox() as outbox:
            outbox.send("shop", "t", 1)
            outbox.hold()
        with hub.transaction() as transaction:
            transaction.send("shop", "t", 1)

    fail_after(send, send)
    assert sent(hub) == 4


def test_a_thread_that_outlasts_a_successful_handler_has_random_keys(hub):
    contexts = []
    for _ in range(2):
        receiver = Receiver()
        receiver.on("t")(lambda _: contexts.append(contextvars.copy_context()))
        deliver(receiver, "t", None, id="m1")

    for context in contexts:
        context.run(hub.send, "shop", "t", 1)
    assert sent(hub) == 2


@pytest.mark.parametrize("is_aborted", [False, True])
def test_a_thread_that_outlasts_a_failed_handler_keeps_its_keys(hub, is_aborted):
    contexts = []

    def leave_context():
        contexts.append(contextvars.copy_context())
        if is_aborted:
            current_attempt.get().cut_off()

    fail_after(leave_context, leave_context)
    for context in contexts:
        context.run(hub.send, "shop", "t", 1)
    assert sent(hub) == 1


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_equal_sends_of_forked_children_are_all_sent(hub):
    def fork_twice():
        for _ in range(2):
            child = multiprocessing.get_context("fork").Process(target=hub.send, args=("shop", "t", 1))
            child.start()
            child.join()

    fail_after(fork_twice)
    assert sent(hub) == 2
