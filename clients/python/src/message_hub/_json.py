"""JSON as the SDK reads and writes it."""

import inspect
import json
import math
from collections import deque
from collections.abc import Iterable
from concurrent.futures import Future
from dataclasses import fields, is_dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from types import AsyncGeneratorType, GeneratorType
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from ._saga_replies import Replies

_SECRET_MASK = "**********"
_COLLECTIONS = (dict, list, tuple, set, frozenset, deque)


class NotAwaitedError(TypeError):
    """A value stands for work that has not run, or not to its end."""


class Encoded(bytes):
    """A body that is JSON already."""


def refuse_unfinished(value: object) -> None:
    if inspect.isawaitable(value) or isinstance(value, GeneratorType | AsyncGeneratorType | Future | map):
        raise NotAwaitedError(f"a {type(value).__name__} is no result: await it, or run it to its end")


def loads(text: str | bytes) -> Any:
    """An integer with more digits than Python converts becomes a `Decimal`."""
    try:
        return json.loads(text)
    except ValueError:
        # Only now, because the hook costs a call for each integer.
        return json.loads(text, parse_int=_parse_int)


def _parse_int(digits: str) -> int | Decimal:
    try:
        return int(digits)
    except ValueError:
        return Decimal(digits)


def dumps(value: object) -> str:
    return dump_bytes(value).decode()


def dump_bytes(value: object) -> bytes:
    """Compact JSON in UTF-8. Refuses NaN, which JSON does not have."""
    # Half of a surrogate pair has no UTF-8 form, but a JSON escape.
    return _encoder.encode(value).encode(errors="backslashreplace")


def _encode(value: object) -> object:
    if isinstance(value, UUID | Decimal | ZoneInfo):
        return str(value)
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Replies):
        return dict(value)
    if serializer := getattr(type(value), "__pydantic_serializer__", None):
        return _encode_model(value, serializer)
    if is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in fields(value)}

    refuse_unfinished(value)
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


_encoder = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_encode)


def _encode_model(model: object, serializer: Any) -> object:
    """Refuses what Pydantic replaces in JSON: a secret with its mask, and NaN with null."""
    encoded = serializer.to_python(model, mode="json", by_alias=True)
    sent = _leaves([encoded])
    try:
        meant = _leaves([serializer.to_python(model, warnings=False)])
    except (TypeError, ValueError):
        # A set of models has only a JSON form.
        meant = []

    # A subclass of `Secret` can have its own mask. An empty secret has none.
    masks = {_SECRET_MASK, *(str(leaf) for leaf in meant if hasattr(leaf, "get_secret_value"))} - {""}
    texts = [leaf for leaf in meant if isinstance(leaf, str)]
    if any(sent.count(mask) > texts.count(mask) for mask in masks):
        raise TypeError(
            f"a secret in {type(model).__name__} would be sent masked:"
            " exclude its field, or reveal it with a `field_serializer`"
        )

    has_nan = any(isinstance(leaf, float) and not math.isfinite(leaf) for leaf in meant)
    if has_nan and sent.count(None) > sum(leaf is None for leaf in meant):
        raise ValueError(f"{type(model).__name__} has a NaN or an infinity, which JSON does not have")
    return encoded


def _leaves(values: Iterable[object]) -> list[object]:
    leaves = []
    for value in values:
        if not isinstance(value, _COLLECTIONS):
            leaves.append(value)
        else:
            leaves += _leaves([*value, *value.values()] if isinstance(value, dict) else value)
    return leaves
