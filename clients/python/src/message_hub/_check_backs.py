"""Answers the check-backs of a consumer's outbox. The hub cannot call a consumer, so it fetches them."""

import asyncio
import logging
from functools import partial
from typing import Any

from ._batches import CHECK_AFTER_SECONDS, CHECK_PATH
from ._calls import Call, path
from ._database import Database
from ._transport import AsyncTransport

logger = logging.getLogger("message_hub")


async def poll_check_backs(
    transport: AsyncTransport, service: str, database: Database[Any], loop: asyncio.AbstractEventLoop
) -> None:
    while True:
        try:
            await _answer_due(transport, service, database, loop)
        except Exception as error:
            logger.warning("cannot answer check-backs; retrying: %s", error)
        await asyncio.sleep(CHECK_AFTER_SECONDS)


async def _answer_due(
    transport: AsyncTransport, service: str, database: Database[Any], loop: asyncio.AbstractEventLoop
) -> None:
    due = await transport.run(Call("GET", path("services", service, "check-backs")))
    for message_id in (item["message_id"] for item in due["items"] if item["path"] == CHECK_PATH):
        state = await asyncio.wrap_future(database._submit(partial(database._outbox_state, message_id), loop))
        action = "confirm" if state == "committed" else "discard"
        await transport.run(Call("POST", path("messages", message_id, action)))
