"""Finds out whether the application has committed the transaction of a manual outbox."""

import asyncio
import logging
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from ._warnings import warn_once

if TYPE_CHECKING:
    from ._database import Database

logger = logging.getLogger("message_hub")

# The application may hold the lock, or the last connection of the pool, that the read waits for.
_READ_SECONDS = 3

# `hub.outbox()` names no database, so it looks into those that this process has opened.
databases: WeakSet["Database[Any]"] = WeakSet()


def may_confirm(message_id: str, loop: asyncio.AbstractEventLoop | None = None) -> bool:
    """Without any database, only the application's word is left."""
    if not databases:
        warn_once(
            "this process has no `database`, so `hub.outbox()` takes the end of its block as your word that"
            " you have committed: create and keep one, or catch a failed commit outside of the block"
        )
        return True

    # The reads belong neither to the caller's transaction nor to its handler.
    reads = [
        Context().run(database._submit, partial(database._has_committed, message_id), loop)
        for database in list(databases)
        if loop or not database._is_async
    ]
    cause = "hub_outbox has no committed row for it"
    for read in reads:
        try:
            if read.result(_READ_SECONDS):
                return True
        except Exception as error:
            cause = f"cannot read hub_outbox: {error!r}"
    logger.warning("%s waits for the hub's check-back: %s", message_id, cause)
    return False
