"""JSON as the SDK reads and writes it."""

import inspect
import json
from concurrent.futures import Future
from dataclasses import fields, is_dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from types import AsyncGeneratorType, GeneratorType
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo


class NotAwaitedError(TypeError):
    """A value stands for work that has not run, or not to its end."""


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
    """Compact JSON. Refuses NaN, which JSON does not have."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_encode)
    # Half of a surrogate pair has no UTF-8 form, but a JSON escape.
    return text.encode(errors="backslashreplace").decode()


def _encode(value: object) -> object:
    if isinstance(value, UUID | Decimal | ZoneInfo):
        return str(value)
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Enum):
        return value.value
    if serializer := getattr(type(value), "__pydantic_serializer__", None):
        return serializer.to_python(value, mode="json", by_alias=True)
    if is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in fields(value)}

    refuse_unfinished(value)
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
