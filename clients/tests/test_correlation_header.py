"""The hub gives `Hub-Correlation-Id` to the messages of a request, outside the fingerprint of its body."""

import pytest

from support import http, pull_service


def call(server, method, path, body, correlation_id="order%20%C3%A9", key=None):
    headers = {"Authorization": f"Bearer {server.token}", "Hub-Correlation-Id": correlation_id}
    headers |= {"Idempotency-Key": key} if key else {}
    return (
        http.request(method, f"{server.url}/api/v1{path}", json=body, headers=headers)
        .raise_for_status()
        .json()
    )


def message(target, **fields):
    return {"target_service": target.service, "message_type": "t", "content": 1, **fields}


def received_metadata(target):
    [one] = target.call("POST", f"/services/{target.service}/receive", {"wait_seconds": 20})["messages"]
    return one["metadata"]


def test_a_repeat_with_another_correlation_id_is_still_a_repeat(server):
    target = pull_service(server)
    body = message(target, metadata={"a": 1})

    first = call(server, "POST", "/messages", body, key="one")
    assert call(server, "POST", "/messages", body, "other", key="one")["id"] == first["id"]

    assert received_metadata(target) == {"a": 1, "correlation_id": "order é"}
    listed = target.call("GET", f"/messages?target_service={target.service}&correlation_id=order%20%C3%A9")
    assert [one["id"] for one in listed["items"]] == [first["id"]]


@pytest.mark.parametrize(
    ("metadata", "header"),
    [
        ({"correlation_id": "own"}, "a"),
        (dict.fromkeys(map(str, range(64)), 1), "a"),
        ({}, "a" * 256),
        ({}, "%ff"),
    ],
    ids=["own id", "no room", "too long", "not UTF-8"],
)
def test_an_id_that_cannot_be_inherited_leaves_the_metadata_alone(server, metadata, header):
    target = pull_service(server)
    call(server, "POST", "/messages", message(target, metadata=metadata), header)
    assert received_metadata(target) == metadata


def test_the_steps_of_a_saga_inherit_the_correlation_id(server):
    target = pull_service(server)
    step = {"name": "a", "target_service": target.service, "action": {"message_type": "t", "content": 1}}
    call(server, "POST", "/sagas", {"steps": [step]})
    assert received_metadata(target) == {"correlation_id": "order é"}


def test_the_runs_of_a_schedule_keep_their_own_correlation_id(server):
    target = pull_service(server)
    call(server, "PUT", "/schedules/yearly", {"cron": "@yearly", "message": message(target)})
    call(server, "POST", "/schedules/yearly/run", None)
    assert received_metadata(target) == {"correlation_id": "schedule:yearly"}

    call(server, "POST", "/messages", message(target), "schedule:yearly")
    assert received_metadata(target) == {}
