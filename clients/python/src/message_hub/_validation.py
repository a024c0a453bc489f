"""Validates contents and replies with Pydantic, which is imported only if a program names a type."""

import inspect
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any, get_args, get_origin, get_type_hints

from ._json import dumps
from ._message import Message
from ._unreadable import report_unreadable

_MAX_PROBLEMS = 20


class InvalidError(Exception):
    """Names the fields that do not fit, and never their values."""


def validator(expected: Any) -> Callable[[object], Any]:
    try:
        from pydantic import TypeAdapter, ValidationError
    except ImportError as error:
        raise ImportError(
            "a typed content or reply needs Pydantic 2: install message-hub[pydantic]"
        ) from error
    adapter = TypeAdapter(expected)

    def validate(value: object) -> Any:
        try:
            # A strict model takes a date or a UUID as a string only from JSON.
            return adapter.validate_json(dumps(value))
        except ValidationError as error:
            schema = repr(adapter.core_schema)
            problems = (_describe(problem, schema) for problem in error.errors()[:_MAX_PROBLEMS])
            raise InvalidError(", ".join(problems)) from None

    return validate


def _describe(problem: Mapping[str, Any], schema: str) -> str:
    # A name that the schema lacks comes from the content, such as the key of a dict.
    parts = [str(part) if isinstance(part, int) or repr(part) in schema else "*" for part in problem["loc"]]
    return f"{'.'.join(parts) or 'content'} ({problem['type']})"


def content_parser(handler: Callable[..., object]) -> Callable[[Message], Message] | None:
    """For a handler that takes a `Message[Model]`: a function that validates the content."""
    expected = _content_type(handler)
    if expected is Any:
        return None
    validate = validator(expected)

    def parse(message: Message) -> Message:
        try:
            return replace(message, content=validate(message.content))
        except InvalidError as error:
            raise report_unreadable(message, "content", f"the content is invalid: {error}") from None

    return parse


def validating(handler: Callable[[Message], Any]) -> Callable[[Message], Any]:
    parse = content_parser(handler)
    if parse is None:
        return handler

    async def run_async(message: Message) -> Any:
        return await handler(parse(message))

    return run_async if inspect.iscoroutinefunction(handler) else lambda message: handler(parse(message))


def _content_type(handler: Callable[..., object]) -> Any:
    try:
        first, *_ = inspect.signature(handler).parameters.values()
    except (TypeError, ValueError):
        return Any

    # Only this annotation is resolved: the others may name what is imported under TYPE_CHECKING.
    holder = SimpleNamespace(__annotations__={"message": first.annotation})
    try:
        hint = get_type_hints(holder, {"Message": Message, **_globals(handler)}, include_extras=True)[
            "message"
        ]
    except Exception as error:
        if re.search(r"\bMessage\[(?!Any\])", str(first.annotation)):
            raise TypeError(
                f"cannot resolve {first.annotation}: its type must be a global above the handler"
            ) from error
        return Any
    return get_args(hint)[0] if get_origin(hint) is Message else Any


def _globals(handler: Callable[..., object]) -> dict[str, Any]:
    function = inspect.unwrap(handler.func if isinstance(handler, partial) else handler)
    return getattr(function if inspect.isroutine(function) else type(function).__call__, "__globals__", {})
