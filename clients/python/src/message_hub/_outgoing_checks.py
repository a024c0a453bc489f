"""Refuses a row of the outbox table that no hub accepts. The relay would learn that only after the commit.

The checks read the row's JSON, in which a `UUID` or an enum has become a string.
"""

import re
from collections.abc import Collection
from itertools import takewhile
from typing import Any

from ._calls import MessageOptions
from ._json import dump_bytes, dumps
from ._pruning import MAX_WAIT

_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,99}")
_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_ZONED_TIME = re.compile(r"\d[T ]\d[\d:.,]*(Z|[+-]\d)", re.IGNORECASE)
_MAX_CHARS = {
    "message_type": 100,
    "idempotency_key": 255,
    "ordering_key": 128,
    "tenant": 128,
    "key": 128,
    "reject": 1024,
}
_RANGES = {
    "priority": (0, 9),
    "max_retries": (0, 100),
    "delay_seconds": (0, 31_536_000),
    "ttl_seconds": (1, 315_360_000),
    "timeout_seconds": (1, 604_800),
}
_EXCLUSIVE = [
    ("ordering_key", "delay_seconds"),
    ("ordering_key", "deliver_at"),
    ("delay_seconds", "deliver_at"),
    ("ttl_seconds", "expires_at"),
]
_MAX_CONTENT_BYTES = 3 << 20
_MAX_STEPS = 20
_MAX_SAGA_BYTES = 64 << 10
_MAX_SIGNAL_BYTES = 4096
_MAX_DEPTH = 128


def check_message(row: dict[str, Any]) -> None:
    recipient = "topic" if "topic" in row else "target_service"
    _check_fields(row, "", [recipient, "message_type", "content"], MessageOptions.__optional_keys__)

    for first, second in _EXCLUSIVE:
        if row.get(first) is not None and row.get(second) is not None:
            raise ValueError(f"{first} cannot be combined with {second}")


def check_content(content: object, row_bytes: int) -> None:
    if row_bytes > _MAX_CONTENT_BYTES and len(dump_bytes(content)) > _MAX_CONTENT_BYTES:
        raise ValueError(
            "content is too large: the hub takes up to 1 MiB, or `messages.max_content_bytes`,"
            " which is at most 3 MiB"
        )


def check_saga(row: dict[str, Any]) -> None:
    _check_fields(row, "", ["saga"], ["key", "idempotency_key"])
    saga = row["saga"]
    _check_fields(saga, "", ["steps"], ["timeout_seconds", "on_end", "tenant"])
    _check_steps(saga["steps"])
    if "on_end" in saga:
        _check_fields(saga["on_end"], "on_end.", ["message_type"], ["context"])

    body = saga | {"key": row["key"]} if "key" in row else saga
    if len(dumps(body).encode()) > _MAX_SAGA_BYTES:
        raise ValueError("a saga must have at most 64 KiB")


def check_signal(row: dict[str, Any]) -> None:
    _check_fields(row, "", ["saga_signal"], ["key", "saga_id"])
    signal = row["saga_signal"]
    _check_fields(signal, "", ["step"], ["value", "reject", "sender_service"])

    value = signal.get("value")
    if len(dumps(value).encode()) > _MAX_SIGNAL_BYTES:
        raise ValueError(f"value must have at most {_MAX_SIGNAL_BYTES} bytes as JSON")
    if _is_deeper(value, _MAX_DEPTH):
        raise ValueError(f"value must be nested at most {_MAX_DEPTH} levels deep")


def check_abort(row: dict[str, Any]) -> None:
    _check_fields(row, "", ["saga_abort"], ["key", "saga_id"])


def _is_deeper(value: object, levels: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    items = value.values() if isinstance(value, dict) else value
    return levels == 0 or any(_is_deeper(item, levels - 1) for item in items)


def _check_steps(steps: object) -> None:
    if not isinstance(steps, list) or not 1 <= len(steps) <= _MAX_STEPS:
        raise ValueError(f"steps must be a list of 1 to {_MAX_STEPS} steps")

    for index, step in enumerate(steps):
        prefix = f"steps[{index}]."
        _check_fields(step, prefix, ["name"], ["target_service", "action", "compensation", "pivot", "wait"])
        _check_parts(step, prefix)

        earlier = steps[:index]
        if any(other["name"] == step["name"] for other in earlier):
            raise ValueError(f"{prefix}name is the name of an earlier step")

        is_after_pivot = any(other.get("pivot") for other in earlier)
        if is_after_pivot and step.get("pivot"):
            raise ValueError(f"{prefix}pivot is set for an earlier step: a saga has at most one pivot")
        if (is_after_pivot or step.get("pivot")) and step.get("compensation"):
            raise ValueError(
                f"{prefix}compensation would never be sent: the pivot and later steps are not undone"
            )
        if (is_after_pivot or step.get("pivot")) and step.get("wait"):
            raise ValueError(f"{prefix}wait is not allowed: the pivot and later steps cannot wait")

    _check_pivot(steps)


def _check_pivot(steps: list[dict[str, Any]]) -> None:
    """Without a named pivot, the hub takes the only action after the last compensation or wait."""
    if any(step.get("pivot") for step in steps) or not any(step.get("compensation") for step in steps):
        return

    last = list(
        takewhile(lambda step: not step.get("compensation") and not step.get("wait"), reversed(steps))
    )
    if len(last) > 1 and any(step.get("pivot") is None for step in last):
        names = ", ".join(step["name"] for step in reversed(last))
        raise ValueError(
            f"the pivot is ambiguous among {names}: set `pivot` to True for the first that cannot be undone,"
            " or to False for all of them"
        )


def _check_parts(step: dict[str, Any], prefix: str) -> None:
    if step.get("action"):
        if not step.get("target_service"):
            raise TypeError(f"{prefix}target_service is missing")
    elif not step.get("wait"):
        raise TypeError(f"{prefix}action is missing: a step needs an action or a wait")
    else:
        for name in ("target_service", "compensation"):
            if step.get(name):
                raise ValueError(f"{prefix}{name} needs an action")


def _check_fields(fields: Any, prefix: str, required: Collection[str], optional: Collection[str]) -> None:
    _check_names(fields, prefix, required, optional)
    for name, value in fields.items():
        if value is not None or name in required:
            _check_value(name, value, prefix + name)


def _check_names(fields: object, prefix: str, required: Collection[str], optional: Collection[str]) -> None:
    if not isinstance(fields, dict):
        raise TypeError(f"{prefix.removesuffix('.')} must be a dict")
    if unknown := fields.keys() - {*required, *optional}:
        raise TypeError(f"there is no field {prefix}{min(unknown)}")
    if missing := set(required) - fields.keys():
        raise TypeError(f"{prefix}{min(missing)} is missing")


def _check_value(name: str, value: object, path: str) -> None:
    if name in ("name", "step", "target_service", "sender_service", "topic"):
        if not isinstance(value, str) or not _NAME.fullmatch(value):
            raise ValueError(f"{path} must match {_NAME.pattern}")
    elif name in _MAX_CHARS:
        if not isinstance(value, str):
            raise TypeError(f"{path} must be a string")
        if not 1 <= len(value) <= _MAX_CHARS[name]:
            raise ValueError(f"{path} must have 1 to {_MAX_CHARS[name]} characters")
        if name not in ("idempotency_key", "reject") and _CONTROL_CHARACTER.search(value):
            raise ValueError(f"{path} must have no control characters")
    elif name in _RANGES:
        _check_range(value, path, *_RANGES[name])
    elif name in ("deliver_at", "expires_at") and not _ZONED_TIME.search(str(value)):
        raise ValueError(f"{path} must be a time with a time zone, such as 2026-11-23T08:55:00Z")
    elif name == "wait":
        _check_wait(value, path)
    elif name in ("action", "compensation"):
        _check_fields(value, f"{path}.", ["message_type", "content"], ["metadata", "priority", "max_retries"])
    elif name in ("pivot", "keep_reply") and not isinstance(value, bool):
        raise TypeError(f"{path} must be True or False")
    elif name == "metadata":
        _check_metadata(value, path)


def _check_range(value: object, path: str, least: int, most: int) -> None:
    is_whole = isinstance(value, int | float) and least <= value <= most and value % 1 == 0
    if not is_whole or isinstance(value, bool):
        raise ValueError(f"{path} must be a whole number from {least} to {most}")


def _check_wait(wait: Any, path: str) -> None:
    # Its timeout has another range than that of a saga.
    _check_names(wait, f"{path}.", ["timeout_seconds"], [])
    _check_range(wait["timeout_seconds"], f"{path}.timeout_seconds", 1, int(MAX_WAIT.total_seconds()))


def _check_metadata(metadata: object, path: str) -> None:
    if not isinstance(metadata, dict):
        raise TypeError(f"{path} must be a dict")

    for key in ("correlation_id", "reply_to"):
        value = metadata.get(key)
        if value is not None and not (isinstance(value, str) and 1 <= len(value) <= 255):
            raise ValueError(f"{path}.{key} must be a string of 1 to 255 characters")
