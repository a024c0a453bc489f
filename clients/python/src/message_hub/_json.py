"""JSON as the SDK writes it."""

import json
from datetime import date
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo


def dumps(value: object) -> str:
    """Compact JSON. Refuses NaN, which JSON does not have."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_encode)
    # Half of a surrogate pair has no UTF-8 form, but a JSON escape.
    return text.encode(errors="backslashreplace").decode()


def _encode(value: object) -> str:
    if isinstance(value, UUID | Decimal | ZoneInfo):
        return str(value)
    if isinstance(value, date):
        return value.isoformat()
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")
