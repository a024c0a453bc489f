"""Finds out whether the application has committed the transaction of a manual outbox."""

import logging
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from ._runtime import submit

if TYPE_CHECKING:
    from ._database import Database

logger = logging.getLogger("message_hub")

# The application may hold the lock, or the last connection of the pool, that the read waits for.
_READ_SECONDS = 3

# `hub.outbox()` names no database, so it looks into those that this process has opened.
databases: WeakSet["Database[Any]"] = WeakSet()


def may_confirm(message_id: str) -> bool:
    """Without any database, only the application's word is left."""
    reads = [submit(partial(database._has_committed, message_id)) for database in list(databases)]
    if not reads:
        return True

    cause = "hub_outbox has no committed row for it"
    for read in reads:
        try:
            if read.result(_READ_SECONDS):
                return True
        except Exception as error:
            cause = f"cannot read hub_outbox: {error!r}"
    logger.warning("%s waits for the hub's check-back: %s", message_id, cause)
    return False
