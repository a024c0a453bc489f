"""Reads the signature of a handler, and refuses one that can never work."""

import inspect
import re
import sys
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, get_args, get_origin, get_type_hints
from weakref import WeakSet

from typing_extensions import is_typeddict

from ._message import Message
from ._warnings import warn_once

if sys.version_info >= (3, 14):
    import annotationlib

_DECORATOR_ORDER = "put `@database.once` below `@receiver.on(...)`"

_registered: WeakSet[Callable[..., object]] = WeakSet()


def check_handler(handler: Callable[..., object]) -> None:
    check_call(handler, ["message"], f"To get a transaction, too, {_DECORATOR_ORDER}")
    _check_message_type(handler)

    if inspect.isfunction(handler):
        _registered.add(handler)


def check_once_handler(handler: Callable[..., object]) -> None:
    check_call(handler, ["message", "transaction"], f"Take both, and {_DECORATOR_ORDER}")
    _check_message_type(handler)

    # A default value or another decorator can hide swapped decorators from the checks above.
    if inspect.isfunction(handler) and handler in _registered:
        warn_once(f"{_name(handler)} is registered without `once`: {_DECORATOR_ORDER}")


def check_call(function: Callable[..., object], arguments: list[str], cure: str) -> None:
    """Raises unless a call with these positional arguments can run the function."""
    if not callable(function):
        raise TypeError(f"expected a function, not {type(function).__name__}")
    if _is_decorated(function) or (signature := _signature(function)) is None:
        return

    name = _name(function)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{name} is a generator, so a call would not run it: remove its `yield`")

    for parameter in list(signature.parameters.values())[len(arguments) :]:
        if _is_injected(function, parameter):
            raise TypeError(
                f"FastAPI does not call {name}, so nothing fills its parameter `{parameter.name}`:"
                " call the dependency yourself, or get a session from `@database.once`"
            )

    try:
        signature.bind(*arguments)
    except TypeError as error:
        raise TypeError(f"cannot call {name}({', '.join(arguments)}): {error}. {cure}") from None


def content_type(handler: Callable[..., object]) -> Any:
    """The `Model` of a handler that takes a `Message[Model]`, or else `Any`."""
    hint = _first_hint(handler)
    return get_args(hint)[0] if get_origin(hint) is Message else Any


def _name(function: Callable[..., object]) -> str:
    return str(getattr(function, "__name__", type(function).__name__))


def _check_message_type(handler: Callable[..., object]) -> None:
    if _is_decorated(handler):
        return

    hint = _first_hint(handler)
    expected = get_origin(hint) or hint
    if not isinstance(expected, type) or issubclass(expected, Message):
        return

    problem = (
        f"{_name(handler)} gets a Message, not a {expected.__name__}:"
        f" take a `Message[{expected.__name__}]`, and read its `content`"
    )
    fields = _field_names(expected)
    if fields - _field_names(Message):
        raise TypeError(problem)
    # Here, only the annotation may be wrong.
    if fields or expected in (dict, list, str, int):
        warn_once(problem)


def _field_names(model: type) -> set[str]:
    if is_typeddict(model):
        return {*model.__required_keys__, *model.__optional_keys__}  # type: ignore[attr-defined]
    return set(getattr(model, "model_fields", None) or getattr(model, "__dataclass_fields__", ()))


def _is_injected(function: Callable[..., object], parameter: inspect.Parameter) -> bool:
    """Whether it needs FastAPI's `Depends`, `Header` or the like."""
    params = sys.modules.get("fastapi.params")
    if params is None:
        return False

    has_default = parameter.default is not parameter.empty
    markers = [parameter.default] if has_default else get_args(_hint(function, parameter))
    return any(isinstance(marker, (params.Depends, params.Param, params.Body)) for marker in markers)


def _is_decorated(function: Callable[..., object]) -> bool:
    """A decorator shows the signature of the function that it wraps, but may pass it other arguments."""
    candidates = (function, _routine(function))
    return any(hasattr(one, "__wrapped__") or hasattr(one, "__signature__") for one in candidates)


def _signature(function: Callable[..., object]) -> inspect.Signature | None:
    """Some built-in functions have none."""
    try:
        if sys.version_info >= (3, 14):
            # By default, it would evaluate what is imported only under TYPE_CHECKING.
            return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
        return inspect.signature(function)
    except (TypeError, ValueError):
        return None


def _first_hint(handler: Callable[..., object]) -> Any:
    signature = _signature(handler)
    if signature is None or not signature.parameters:
        return Any
    return _hint(handler, next(iter(signature.parameters.values())))


def _hint(function: Callable[..., object], parameter: inspect.Parameter) -> Any:
    # Only this annotation is resolved: the others may name what is imported under TYPE_CHECKING.
    holder = SimpleNamespace(__annotations__={"value": parameter.annotation})
    try:
        return get_type_hints(holder, {"Message": Message, **_globals(function)}, include_extras=True)[
            "value"
        ]
    except Exception as error:
        if re.search(r"\bMessage\[(?!Any\])", str(parameter.annotation)):
            raise TypeError(
                f"cannot resolve {parameter.annotation}: its type must be a global above the handler"
            ) from error
        return Any


def _globals(function: Callable[..., object]) -> dict[str, Any]:
    unwrapped = inspect.unwrap(function.func if isinstance(function, partial) else function)
    return getattr(_routine(unwrapped), "__globals__", {})


def _routine(function: Callable[..., object]) -> Callable[..., object]:
    if isinstance(function, partial):
        return function.func
    return function if inspect.isroutine(function) else type(function).__call__
