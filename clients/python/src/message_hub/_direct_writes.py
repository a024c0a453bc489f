"""Warns of a write to the hub that a rollback does not undo, and that a retry can repeat."""

from collections.abc import Mapping
from urllib.parse import parse_qsl

from ._django_connections import is_in_atomic
from ._scope import is_in_transaction
from ._warnings import warn_once

_SEND = ("a message is sent", "use `outgoing(transaction).send` or `.publish`, or pass an `idempotency_key`")
# What each route does, and the cure.
_WRITES = {
    "/messages": _SEND,
    "/messages/batch": _SEND,
    "/sagas": ("a saga is started", "use `outgoing(transaction).start_saga`, or pass an `idempotency_key`"),
    "/sagas/signal": (
        "a saga is signalled",
        "use `outgoing(transaction).signal_saga`, or pass an `idempotency_key`",
    ),
    "/sagas/abort": (
        "a saga is aborted",
        "use `outgoing(transaction).abort_saga`, or pass an `idempotency_key`",
    ),
    "/transactions": ("a distributed transaction is started", "pass an `idempotency_key`"),
}


def warn_in_transaction(target: str, body: object) -> None:
    """For a POST whose caller has passed no idempotency key."""
    route, _, query = target.partition("?")
    if route not in _WRITES or not (is_in_transaction() or is_in_atomic()):
        return

    delivers_nothing = {("hold", "true"), ("dry_run", "true")} & set(parse_qsl(query))
    if delivers_nothing or (route.startswith("/messages") and _has_own_keys(body)):
        return

    write, cure = _WRITES[route]
    warn_once(
        f"{write} inside a database transaction, without a key. A rollback does not undo that, and a retry"
        f" can repeat it: {cure}"
    )


def _has_own_keys(body: object) -> bool:
    if not isinstance(body, Mapping):
        return False
    if isinstance(messages := body.get("messages"), list):
        return all(map(_has_own_keys, messages))
    return body.get("idempotency_key") is not None
