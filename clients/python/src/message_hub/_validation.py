"""Validates contents and replies with Pydantic, which is imported only if a program names a type."""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache
from typing import Any, get_type_hints, is_typeddict

from typing_extensions import TypedDict

from . import types
from ._aliases import AliasReader
from ._json import dumps
from ._message import Message
from ._saga_replies import dropped_at_end, guard_end, unguard_end
from ._signatures import content_type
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
    adapter = TypeAdapter(_for_pydantic(expected))
    # On first use, because a model may name another that is defined after the handler.
    aliases = cache(lambda: AliasReader(adapter.core_schema))

    def validate(value: object) -> Any:
        try:
            # It carries the replies of other services, which Pydantic's JSON parser may refuse.
            if expected is types.SagaEnd:
                return adapter.validate_python(value)

            # A strict model takes a date or a UUID as a string only from JSON.
            return adapter.validate_json(dumps(aliases().read(value)))
        except ValidationError as error:
            schema = repr(adapter.core_schema)
            problems = (_describe(problem, schema) for problem in error.errors()[:_MAX_PROBLEMS])
            raise InvalidError(", ".join(problems)) from None

    return validate


def _for_pydantic(expected: Any) -> Any:
    """The generated `SagaEnd` is a `typing.TypedDict`, which Pydantic refuses before Python 3.12."""
    if not is_typeddict(expected) or expected.__module__ != types.__name__:
        return expected
    return TypedDict(expected.__name__, get_type_hints(expected, include_extras=True))  # type: ignore[operator]


def _describe(problem: Mapping[str, Any], schema: str) -> str:
    # A name that the schema lacks comes from the content, such as the key of a dict.
    parts = [str(part) if isinstance(part, int) or repr(part) in schema else "*" for part in problem["loc"]]
    return f"{'.'.join(parts) or 'content'} ({problem['type']})"


def content_parser(handler: Callable[..., object]) -> Callable[[Message], Message] | None:
    """For a handler that takes a `Message[Model]`: a function that validates the content."""
    expected = content_type(handler)
    if expected is Any:
        return None
    validate = validator(expected)

    def parse(message: Message) -> Message:
        try:
            content = validate(unguard_end(message.content))
        except InvalidError as error:
            raise report_unreadable(message, "content", f"the content is invalid: {error}") from None
        return replace(message, content=guard_end(content, dropped_at_end(message.content)))

    return parse


def validating(handler: Callable[[Message], Any]) -> Callable[[Message], Any]:
    parse = content_parser(handler)
    if parse is None:
        return handler

    async def run_async(message: Message) -> Any:
        return await handler(parse(message))

    return run_async if inspect.iscoroutinefunction(handler) else lambda message: handler(parse(message))
