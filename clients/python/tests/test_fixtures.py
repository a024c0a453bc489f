"""The test helpers, as an application's tests use them."""

import asyncio

import pytest

from message_hub import Receiver, ReplyError
from message_hub.testing import deliver_async

receiver = Receiver()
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
