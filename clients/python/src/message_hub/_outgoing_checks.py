"""Refuses a row of the outbox table that no hub accepts. The relay would learn that only after the commit.

The checks read the row's JSON, in which a `UUID` or an enum has become a string.
"""

import re
from collections.abc import Collection
from typing import Any

from ._calls import MessageOptions
from ._json import dumps

_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,99}")
_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_MAX_CHARS = {"message_type": 100, "idempotency_key": 255, "ordering_key": 128, "tenant": 128}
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
_MAX_STEPS = 20
_MAX_SAGA_BYTES = 64 << 10


def check_message(row: dict[str, Any]) -> None:
    recipient = "topic" if "topic" in row else "target_service"
    _check_fields(row, "", [recipient, "message_type", "content"], MessageOptions.__optional_keys__)

    for first, second in _EXCLUSIVE:
        if row.get(first) is not None and row.get(second) is not None:
            raise ValueError(f"{first} cannot be combined with {second}")


def check_saga(row: dict[str, Any]) -> None:
    _check_fields(row, "", ["saga"], ["idempotency_key"])
    saga = row["saga"]
    _check_fields(saga, "", ["steps"], ["timeout_seconds", "on_end", "tenant"])
    _check_steps(saga["steps"])
    if "on_end" in saga:
        _check_fields(saga["on_end"], "on_end.", ["message_type"], ["context"])

    if len(dumps(saga).encode()) > _MAX_SAGA_BYTES:
        raise ValueError("a saga must have at most 64 KiB")


def _check_steps(steps: object) -> None:
    if not isinstance(steps, list) or not 1 <= len(steps) <= _MAX_STEPS:
        raise ValueError(f"steps must be a list of 1 to {_MAX_STEPS} steps")

    for index, step in enumerate(steps):
        prefix = f"steps[{index}]."
        _check_fields(step, prefix, ["name", "target_service", "action"], ["compensation", "pivot"])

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


def _check_fields(fields: object, prefix: str, required: Collection[str], optional: Collection[str]) -> None:
    if not isinstance(fields, dict):
        raise TypeError(f"{prefix.removesuffix('.')} must be a dict")
    if unknown := fields.keys() - {*required, *optional}:
        raise TypeError(f"there is no field {prefix}{min(unknown)}")
    if missing := set(required) - fields.keys():
        raise TypeError(f"{prefix}{min(missing)} is missing")

    for name, value in fields.items():
        if value is not None or name in required:
            _check_value(name, value, prefix + name)


def _check_value(name: str, value: object, path: str) -> None:
    if name in ("name", "target_service", "topic"):
        if not isinstance(value, str) or not _NAME.fullmatch(value):
            raise ValueError(f"{path} must match {_NAME.pattern}")
    elif name in _MAX_CHARS:
        if not isinstance(value, str):
            raise TypeError(f"{path} must be a string")
        if not 1 <= len(value) <= _MAX_CHARS[name]:
            raise ValueError(f"{path} must have 1 to {_MAX_CHARS[name]} characters")
        if name != "idempotency_key" and _CONTROL_CHARACTER.search(value):
            raise ValueError(f"{path} must have no control characters")
    elif name in _RANGES:
        least, most = _RANGES[name]
        is_whole = isinstance(value, int | float) and least <= value <= most and value % 1 == 0
        if not is_whole or isinstance(value, bool):
            raise ValueError(f"{path} must be a whole number from {least} to {most}")
    elif name in ("action", "compensation"):
        _check_fields(value, f"{path}.", ["message_type", "content"], ["metadata", "priority", "max_retries"])
    elif name in ("pivot", "keep_reply") and not isinstance(value, bool):
        raise TypeError(f"{path} must be True or False")
    elif name == "metadata":
        _check_metadata(value, path)


def _check_metadata(metadata: object, path: str) -> None:
    if not isinstance(metadata, dict):
        raise TypeError(f"{path} must be a dict")

    for key in ("correlation_id", "reply_to"):
        value = metadata.get(key)
        if value is not None and not (isinstance(value, str) and 1 <= len(value) <= 255):
            raise ValueError(f"{path}.{key} must be a string of 1 to 255 characters")
