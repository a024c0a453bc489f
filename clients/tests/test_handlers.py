"""What a handler gets, and what its result does: for each way to receive."""

import json
import re
import socket
from datetime import datetime

import pytest

from message_hub import ReplyError
from support import assert_sees_its_schedule, ended, http, service, until

VARIANTS = [
    "python:asgi",
    "python:wsgi",
    "python:pull",
    "python:pull-async",
    "node:express",
    "node:fetch",
    "node:pull",
    "go:push",
    "go:pull",
]


@pytest.fixture(scope="module", params=VARIANTS)
def target(request, server, tmp_path_factory):
    with service(server, request.param, tmp_path_factory.mktemp("service")) as process:
        yield process.name


def test_a_handler_gets_every_field_of_its_message(hub, target):
    fields = {"metadata": {"région": "eu"}, "ordering_key": "ada", "tenant": "Zoë"}
    seen = hub.request(target, "describe.all", {"name": "日本 🎲"}, timeout=120, **fields)
    expected = {
        "type": "describe.all",
        "content": {"name": "日本 🎲"},
        "sender": "tester",
        "attempt": 1,
        **fields,
    }
    assert {name: seen[name] for name in expected} == expected
    stored = hub.call("GET", f"/messages/{seen['id']}")
    skew = datetime.fromisoformat(seen["created_at"]) - datetime.fromisoformat(stored["created_at"])
    assert abs(skew.total_seconds()) < 1


def test_the_result_is_the_reply_even_if_it_is_falsy(hub, target):
    for value in [None, 0, False, [], "7"]:
        assert hub.request(target, "echo", value) == value


@pytest.mark.parametrize("message_type", ["large", "not-json"])
def test_a_reply_that_cannot_be_sent_is_dropped_and_its_caller_is_told(hub, target, message_type):
    with pytest.raises(ReplyError, match="not JSON, or over 64 KiB") as failure:
        hub.request(target, message_type, None)
    message = ended(hub, failure.value.message_id)
    assert (message["status"], message["retry_count"], message["reply"]) == ("delivered", 0, {"status": 200})


@pytest.mark.parametrize("message_type", ["generator", "error"])
def test_a_returned_error_or_generator_is_a_failure(hub, target, message_type):
    assert ended(hub, hub.send(target, message_type, None, max_retries=0))["reason"] == "exhausted"
    assert hub.request(target, "echo", 1) == 1


def test_the_extremes_of_64_bit_integers_arrive_and_return_unchanged(hub, target):
    integers = [-(2**63), 2**63 - 1, 2**64 - 1]
    assert hub.request(target, "echo", integers, timeout=120) == integers


def test_an_integer_of_4400_digits_is_handled(server, hub, target):
    message = {"sender_service": "a", "target_service": target, "message_type": "ignore", "content": None}
    body = json.dumps(message).replace("null", "7" * 4400)
    headers = {"Authorization": f"Bearer {server.token}", "Content-Type": "application/json"}
    sent = http.post(f"{server.url}/api/v1/messages", content=body, headers=headers).json()
    assert ended(hub, sent["id"])["status"] == "delivered"


@pytest.mark.parametrize(("message_type", "reason"), [("reject", "no thanks"), ("unknown", "no handler")])
def test_a_rejected_message_is_a_dead_letter_with_its_reason(hub, target, message_type, reason):
    with pytest.raises(ReplyError, match=reason) as failure:
        hub.request(target, message_type, None)
    assert failure.value.message_status == "dead_letter"


def test_a_failed_message_is_retried_and_a_bug_stays_out_of_its_attempts(hub, target):
    # One at a time: a 429 pauses the instance, and a claim that is then released skips an attempt number.
    for how in ["retry", "bug", "later"]:
        sent = hub.send(target, "fail-once", how, keep_reply=True)
        message = hub.call("GET", f"/messages/{sent}?wait=25")
        assert message["reply"]["body"] == 2
        assert "password" not in str(message)


def test_a_delay_for_one_message_lets_the_others_pass(hub, target):
    path = f"/messages/{hub.send(target, 'postpone', True)}"
    until(lambda: hub.call("GET", path)["status"] == "retrying")

    assert hub.request(target, "echo", 1) == 1

    delayed = hub.call("GET", path)
    wait = datetime.fromisoformat(delayed["retry_at"]) - datetime.fromisoformat(delayed["created_at"])
    assert wait.total_seconds() >= 240
    assert delayed["retry_count"] == 1


def test_a_snooze_uses_no_retry_and_only_the_last_one_is_stored(hub, target):
    message = ended(hub, hub.send(target, "snooze-twice", None, max_retries=0))

    assert (message["status"], message["retry_count"]) == ("delivered", 0)
    assert [attempt["error_class"] for attempt in message["attempts"]] == ["snoozed", None]


def test_a_failed_attempt_names_the_code_line_and_the_host(hub, target):
    [attempt] = ended(hub, hub.send(target, "fail-once", "bug", max_retries=0))["attempts"]
    host = re.escape(socket.gethostname())
    assert re.search(rf" at service\.(py|mjs|go):\d+ on {host}", attempt["response"])


def test_a_step_without_a_handler_is_not_a_rejection(hub, target):
    action = {"message_type": "unknown", "content": None, "max_retries": 0}
    pivot = {"name": "ship", "target_service": target, "pivot": True, "action": action}
    assert hub.wait_for_saga(hub.start_saga([pivot]), timeout=120)["status"] == "stuck"


def test_a_handler_sees_its_saga_step_and_the_earlier_replies(hub, target):
    steps = [
        {"name": name, "target_service": target, "action": {"message_type": name, "content": 7}}
        for name in ("echo", "ignore", "describe", "reject")
    ]
    saga = hub.wait_for_saga(hub.start_saga(steps), timeout=120)
    assert (saga["status"], saga["cause"]) == ("compensated", "rejected")
    expected = {
        "id": saga["id"],
        "step": "describe",
        "phase": "action",
        "replies": {"echo": 7, "ignore": None},
    }
    seen = saga["steps"][2]["reply"]["saga"]
    # Some SDKs leave out these fields if they are empty.
    assert seen.pop("dropped_replies", []) == []
    assert (seen.pop("signals", {}), seen.pop("waits", False)) == ({}, False)
    assert seen == expected


@pytest.mark.parametrize("message_type", ["large", "not-json"])
def test_a_step_reads_a_long_reply_and_fails_to_read_one_that_was_not_kept(hub, target, message_type):
    def step(name, message_type, content):
        action = {"message_type": message_type, "content": content, "max_retries": 0}
        return {"name": name, "target_service": target, "action": action}

    long = "x" * 5000
    steps = [step("kept", "echo", long), step("dropped", message_type, None)]
    steps += [step(f"read-{name}", "read-reply", name) for name in ("kept", "dropped")]
    saga = hub.wait_for_saga(hub.start_saga(steps), timeout=120)

    assert saga["steps"][2]["reply"] == long
    assert (saga["status"], saga["cause"]) == ("compensated", "failed")


def test_a_handler_sees_the_run_of_its_schedule(hub, target):
    assert_sees_its_schedule(hub, target)
