"""Explains why a pool of connections has run out."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from ._warnings import warn_once

_TIMEOUTS = {"sqlalchemy.exc": "TimeoutError", "psycopg_pool": "PoolTimeout"}


@contextmanager
def explaining_pool_timeouts() -> Iterator[None]:
    """Around a block that has its connection. The pool's own error suggests only that it is too small."""
    try:
        yield
    except Exception as error:
        if any(
            isinstance(error, getattr(sys.modules.get(module), name, ()))
            for module, name in _TIMEOUTS.items()
        ):
            warn_once(
                "a transaction has timed out waiting for a second connection. If such transactions hold all"
                " connections of the pool, they wait for each other: query with the session or connection"
                " that you are given, or keep `concurrency` below the size of the pool"
            )
        raise
