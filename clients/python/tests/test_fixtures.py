"""The test helpers, as an application's tests use them."""

import asyncio

import pytest

from message_hub import AsyncHub, Hub, Receiver, Reject, ReplyError, Retry
from message_hub.testing import deliver, deliver_async

imported_hub = Hub("shop")
imported_async_hub = AsyncHub("shop")
receiver = Receiver()
receiver.on("context")(lambda message: message.saga or message.schedule.scheduled_at.year)
receiver.on("bug")(lambda message: 1 / 0)


@receiver.on("loop")
async def name_loop(message):
    return id(asyncio.get_running_loop())


@pytest.mark.asyncio
async def test_an_async_test_shares_its_loop_with_handlers_and_gets_their_exception(async_hub_server):
    hub = async_hub_server.client("shop")
    await hub.register(delivery={"mode": "pull"})
    async_hub_server.consume("shop", receiver)

    loop = id(asyncio.get_running_loop())
    assert await hub.request("shop", "loop", None) == await deliver_async(receiver, "loop", None) == loop
    with pytest.raises(ReplyError, match="no handler"):
        await hub.request("shop", "rejected", None)
    await async_hub_server.wait_until_idle()

    with pytest.raises(ZeroDivisionError):
        await hub.request("shop", "bug", None)


@pytest.mark.parametrize("wait", ["idle", "request"])
def test_a_wait_ends_with_the_exception_of_a_handler(hub_server, wait):
    hub = hub_server.client("shop")
    hub.register(delivery={"mode": "pull"})
    hub_server.consume("shop", receiver, raise_errors=True)
    hub.send("shop", "bug", None)

    with pytest.raises(ZeroDivisionError):
        hub_server.wait_until_idle() if wait == "idle" else hub.request("shop", "bug", None)


def test_a_wait_ends_with_a_message_that_is_retried_for_want_of_a_handler(hub_server):
    hub = hub_server.client("shop")
    hub.register(delivery={"mode": "pull"})
    hub_server.consume("shop", receiver, raise_errors=True)
    hub.send("shop", "unknown", None)

    with pytest.raises(Reject, match="no handler for the type unknown"):
        hub_server.wait_until_idle()


def test_the_wait_for_a_saga_ends_with_its_unreadable_step(hub_server):
    hub = hub_server.client("shop")
    hub.register(delivery={"mode": "pull"})
    hub_server.consume("shop", receiver, raise_errors=True)
    step = {"name": "pay", "target_service": "shop", "action": {"message_type": "unknown", "content": None}}

    with pytest.raises(Retry, match="no handler for the type unknown"):
        hub.wait_for_saga(hub.start_saga([step]))


@pytest.mark.asyncio
@pytest.mark.parametrize("topic", ["first", "second"])
async def test_clients_from_the_import_use_the_hub_of_each_test(hub_server, topic):
    assert imported_hub._config.urls == imported_async_hub._config.urls == [hub_server.url]

    imported_hub.create_topic(topic)
    topics = await imported_async_hub.call("GET", "/topics")
    assert [item["name"] for item in topics["items"]] == [topic]


def test_deliver_takes_a_saga_and_a_schedule_as_dicts():
    step = {"id": "order-7", "step": "pay"}
    defaults = {"phase": "action", "replies": {}, "signals": {}, "waits": False, "dropped_replies": []}
    assert deliver(receiver, "context", None, saga=step) == step | defaults
    signalled = step | {"signals": {"approve": "yes"}, "waits": True}
    assert deliver(receiver, "context", None, saga=signalled) == defaults | signalled

    run = {"name": "daily", "scheduled_at": "2026-01-02T03:00:00Z"}
    assert deliver(receiver, "context", None, schedule=run) == 2026

    with pytest.raises(ValueError, match="the phase must be"):
        deliver(receiver, "context", None, saga=step | {"phase": "compensate"})
