"""The clients against a real node."""

import asyncio
import socket
import time

import pytest

from message_hub import AsyncHub, Hub, HubError, MemoryInbox, NotAcceptedError, Receiver, ReplyTimeoutError


@pytest.fixture
def hub(hub_server):
    with Hub("shop") as hub:
        hub.register(delivery={"mode": "pull"})
        yield hub


def test_a_refusal_has_its_code_fields_and_cure(hub):
    with pytest.raises(NotAcceptedError, match="orderingkey") as failure:
        hub.send("shop", "t", 1, priority=10, orderingkey="a")
    assert failure.value.code == "HUB-1003"
    assert {error["pointer"] for error in failure.value.errors} == {"/priority", "/orderingkey"}
    assert "Correct every field" in failure.value.cure


@pytest.mark.parametrize(("priority", "error_type"), [(1, HubError), (10, NotAcceptedError)])
def test_a_batch_counts_as_not_accepted_only_if_all_its_messages_are_refused(hub, priority, error_type):
    message = {"sender_service": "shop", "target_service": "shop", "message_type": "t", "content": 1}
    messages = [message | {"priority": priority}, message | {"priority": 10}]

    with pytest.raises(HubError, match="priority") as failure:
        hub.call("POST", "/messages/batch", {"messages": messages})
    assert (failure.type, failure.value.code) == (error_type, "HUB-1215")


def test_a_hub_that_is_down_has_certainly_not_accepted():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(NotAcceptedError, match="Check that the hub runs"):
            Hub("shop", url=f"127.0.0.1:{unused.getsockname()[1]}", timeout=0.5).send("shop", "t", 1)


def test_a_key_names_one_message_whatever_the_order_of_the_options(hub):
    first = hub.send("shop", "t", 1, idempotency_key="Größe 7", priority=1, ttl_seconds=60)
    assert hub.send("shop", "t", 1, ttl_seconds=60, priority=1, idempotency_key="Größe 7") == first


def test_a_request_without_a_reply_in_time_stays_open(hub, hub_server):
    with pytest.raises(ReplyTimeoutError, match="waits for a consumer of shop") as failure:
        hub.request("shop", "t", 1, timeout=3)
    assert hub.call("GET", f"/messages/{failure.value.message_id}")["status"] == "pending"
    with pytest.raises(TimeoutError, match="shop"):
        hub_server.wait_until_idle(0.1)


def step(name):
    return {"name": name, "target_service": "shop", "action": {"message_type": name, "content": None}}


def test_a_saga_starts_once_for_its_key_and_outlasts_the_wait_for_it(hub, hub_server):
    saga_id = hub.start_saga([step("pay")], idempotency_key="order-7")
    assert hub.start_saga([step("pay")], idempotency_key="order-7") == saga_id
    assert hub.wait_for_saga(saga_id, timeout=0.1)["status"] == "running"


def test_a_hub_is_not_idle_while_a_saga_is_between_two_messages(hub, hub_server):
    hub_server.run("transactions", "pause")
    saga_id = hub.start_saga([step("pay")])
    with pytest.raises(TimeoutError, match=saga_id):
        hub_server.wait_until_idle(0.5)


def test_a_request_fails_over_from_a_node_that_hangs(hub, hub_server):
    receiver = Receiver()
    receiver.on("t")(lambda message: 7)
    hub_server.consume("shop", receiver)
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        url = [f"127.0.0.1:{hanging.getsockname()[1]}", hub_server.url]
        assert Hub("a", url=url, timeout=12).request("shop", "t", 1, timeout=12) == 7
        assert hanging.accept()[0].recv(4) == b"POST"


def test_a_block_that_fails_or_is_misused_sends_nothing(hub):
    with pytest.raises(KeyError), hub.transaction() as transaction:
        transaction.send("shop", "t", 1)
        raise KeyError
    with pytest.raises(RuntimeError, match="nothing was sent"), hub.outbox() as outbox:
        outbox.send("shop", "t", 1)
    with pytest.raises(RuntimeError, match="too late"):
        outbox.send("shop", "t", 2)
    assert hub.call("GET", "/messages")["items"] == []


def test_an_outbox_warns_once_if_the_hub_cannot_call_its_sender(hub, hub_server, caplog):
    pushed = hub_server.client("pushed")
    pushed.register("http://127.0.0.1:1")
    for sender in (hub, hub, hub_server.client("unregistered"), pushed):
        with sender.outbox():
            pass
    assert [line.split()[0] for line in caplog.messages if "stay held" in line] == ["shop", "unregistered"]


def test_a_consumer_of_an_unregistered_service_fails(hub_server):
    receiver = Receiver()
    receiver.on("*")(print)
    with pytest.raises(NotAcceptedError, match="HUB-1301"):
        hub_server.client("nobody").consume(receiver)


def remove_instance_and_wait_for_its_return(hub, registered):
    hub.call("DELETE", f"/services/shop/instances/{registered['service']['instances'][0]['id']}")
    deadline = time.monotonic() + 60
    while not hub.call("GET", "/services/shop")["instances"]:
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_heartbeats_register_an_instance_again_that_was_removed(hub):
    registered = hub.register("HTTP://127.0.0.1:80/hub/", health_check={"kind": "ttl", "interval_s": 1})
    remove_instance_and_wait_for_its_return(hub, registered)


def test_heartbeats_that_register_again_do_not_repeat_the_warnings(hub, caplog):
    hub.update_service("shop", version="1")
    registered = hub.register(
        "http://127.0.0.1:1", health_check={"kind": "ttl", "interval_s": 1}, version="2"
    )

    # Twice, so that the client has certainly read the first response.
    for _ in range(2):
        remove_instance_and_wait_for_its_return(hub, registered)

    assert caplog.text.count("`version` does not apply") == 1


def test_the_async_client_sends_in_every_way(hub_server):
    seen = []
    receiver = Receiver()

    @receiver.on("*")
    async def record(message):
        seen.append(message.type)
        return message.content

    async def main():
        async with AsyncHub("shop") as hub:
            await hub.register(delivery={"mode": "pull"})
            await hub.create_topic("orders")
            await hub.subscribe("orders", message_types=["pub*"])
            consumer = asyncio.create_task(hub.consume(receiver))
            await hub.send("shop", "sent", None)
            await hub.publish("orders", "published", None)
            await hub.publish("orders", "filtered", None)
            async with hub.transaction() as transaction:
                transaction.send("shop", "committed", None)
            async with hub.outbox() as outbox:
                outbox.send("shop", "held", None)
                assert len(await outbox.hold()) == 1
            assert await hub.request("shop", "requested", 7) == 7
            assert (await hub.wait_for_saga(await hub.start_saga([step("step")])))["status"] == "completed"
            message = {"target_service": "shop", "message_type": "scheduled", "content": None}
            await hub.set_schedule("report", cron="@daily", enabled=False, message=message)
            await hub.call("POST", "/schedules/report/run")
            await asyncio.to_thread(hub_server.wait_until_idle)
            consumer.cancel()
            await asyncio.wait([consumer])

    asyncio.run(main())
    assert sorted(seen) == ["committed", "held", "published", "requested", "scheduled", "sent", "step"]


@pytest.mark.parametrize("secret", [None, "", "short", "not-base64-but-long-enough-to-be-a-secret"])
def test_a_receiver_serves_nothing_without_a_valid_secret(secret):
    with pytest.raises(ValueError, match="signing secret"):
        Receiver(secret=secret).asgi()


def test_a_full_inbox_forgets_its_oldest_message():
    inbox = MemoryInbox(2)
    for name in "abc":
        inbox.set(name, "1")
    assert [inbox.get(name) for name in "abc"] == [None, "1", "1"]


def test_a_batch_is_accepted_whole_and_once_or_not_at_all(hub):
    batch = [{"target_service": "shop", "message_type": "t", "content": number} for number in range(3)]
    with pytest.raises(NotAcceptedError, match="HUB-1202"):
        hub.send_batch([*batch, batch[0] | {"target_service": "nobody"}])

    ids = hub.send_batch(batch, idempotency_key="same")
    assert hub.send_batch(batch, idempotency_key="same") == ids
    assert [hub.call("GET", f"/messages/{one}")["content"] for one in ids] == [0, 1, 2]
    assert len(hub.call("GET", "/messages")["items"]) == 3
