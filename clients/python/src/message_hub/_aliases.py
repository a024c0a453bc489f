"""Lets a model read what it writes.

Pydantic writes a field under its `serialization_alias`, but reads only its `validation_alias`. If they
differ, it takes the field as missing, and silently uses its default.
"""

import math
from collections.abc import Iterator, Mapping
from itertools import chain, repeat
from typing import Any, NamedTuple

from ._warnings import warn_once

# A core schema of Pydantic.
Schema = Mapping[str, Any]
# The keys and indexes that lead to a value.
Path = list[Any]

_WITH_FIELDS = ("model-fields", "dataclass-args", "typed-dict")
_CHILD_KEYS = (
    "schema",
    "json_schema",
    "lax_schema",
    "items_schema",
    "values_schema",
    "fields",
    "choices",
    "definitions",
)
_ANY: Schema = {"type": "any"}
_MISSING = object()


class _Field(NamedTuple):
    written_as: str
    read_from: list[Path]
    schema: Schema


class _Reading(NamedTuple):
    value: Any
    # The number of fields found, which chooses among the members of a union, as it does in Pydantic.
    score: float = 0


class AliasReader:
    """Puts the value of each missing field where the model looks for it, if it has its written name."""

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        parts = list(_subschemas(schema))
        self._definitions = {part["ref"]: part for part in parts if "ref" in part}

        fields = (field for part in parts if part["type"] in _WITH_FIELDS for field in _fields(part, {}))
        self._is_needed = any([field.written_as] not in field.read_from for field in fields)

    def read(self, value: object) -> object:
        return self._read(value, self._schema, {}).value if self._is_needed else value

    def _read(self, value: Any, schema: Schema, config: Schema) -> _Reading:
        config = schema.get("config", config)
        match schema["type"], value:
            case "nullable", None:
                return _Reading(None)
            case "literal", _:
                expected = [getattr(one, "value", one) for one in schema["expected"]]
                return _Reading(value, 0 if value in expected else -math.inf)
            case "definition-ref", _:
                return self._read(value, self._definitions.get(schema["schema_ref"], _ANY), config)
            case "union" | "tagged-union", _:
                readings = (self._read(value, member, config) for member in _children(schema))
                return max(readings, key=lambda reading: (reading.score, reading.value == value))
            case kind, dict() if kind in _WITH_FIELDS:
                return self._read_fields(value, schema, config)
            case _, dict() if "values_schema" in schema:
                items = self._read_items(list(value.values()), [schema["values_schema"]], config)
                return _Reading(dict(zip(value, items.value, strict=True)), items.score)
            case kind, list() if schema.get("items_schema") or kind == "named-tuple":
                return self._read_items(value, _children(schema), config)

        # Models, defaults and validators wrap another schema.
        inner = schema.get("schema") or schema.get("json_schema") or schema.get("lax_schema")
        return self._read(value, inner, config) if inner else _Reading(value)

    def _read_items(self, items: list[Any], schemas: list[Schema], config: Schema) -> _Reading:
        # Only a tuple has several schemas.
        pairs = zip(items, chain(schemas, repeat(schemas[-1] if schemas else _ANY)), strict=False)
        readings = [self._read(item, schema, config) for item, schema in pairs]
        return _Reading([one.value for one in readings], sum(one.score for one in readings))

    def _read_fields(self, given: dict[str, Any], schema: Schema, config: Schema) -> _Reading:
        fields = _fields(schema, config)
        read_keys = {path[0] for field in fields for path in field.read_from}
        forbids_extra = schema.get("extra_behavior", config.get("extra_fields_behavior")) == "forbid"

        result = dict(given)
        score = 0.0
        for field in fields:
            if field.written_as in read_keys and [field.written_as] not in field.read_from:
                warn_once(
                    f"a model writes one value as `{field.written_as}`, but reads another from that key,"
                    " so it cannot read what it has sent: use `alias` for both directions"
                )

            if path := next((path for path in field.read_from if _get(given, path) is not _MISSING), None):
                value = _get(given, path)
            elif field.written_as in given and field.written_as not in read_keys:
                path = field.read_from[0]
                value = given[field.written_as]
                # Otherwise the key stays, because the model's own validator may read it.
                if forbids_extra:
                    result.pop(field.written_as, None)
            else:
                continue

            reading = self._read(value, field.schema, config)
            result = _with_value(result, path, reading.value)
            score += 1 + reading.score
        return _Reading(result, score)


def _fields(schema: Schema, config: Schema) -> list[_Field]:
    declared = schema["fields"]
    by_name = declared if isinstance(declared, dict) else {field["name"]: field for field in declared}

    fields = []
    for name, field in by_name.items():
        alias = field.get("validation_alias") if config.get("validate_by_alias", True) else None
        paths = _paths(alias or name)
        if config.get("validate_by_name") or config.get("populate_by_name"):
            paths.append([name])
        fields.append(_Field(field.get("serialization_alias") or name, paths, field["schema"]))
    return fields


def _paths(alias: str | list[Any]) -> list[Path]:
    """An alias is a key, an `AliasPath`, or the paths of `AliasChoices`."""
    if isinstance(alias, str):
        return [[alias]]
    return list(alias) if isinstance(alias[0], list) else [alias]


def _subschemas(schema: Schema) -> Iterator[Schema]:
    yield schema
    for child in _children(schema):
        yield from _subschemas(child)


def _children(schema: Schema) -> list[Schema]:
    children = []
    for key in _CHILD_KEYS:
        found = schema.get(key, [])
        if isinstance(found, dict):
            found = found.values() if key in ("fields", "choices") else [found]
        # The member of a union can have a label.
        children += [child[0] if isinstance(child, tuple) else child for child in found]
    # A dataclass also lists the names of its fields.
    return [child for child in children if isinstance(child, dict)]


def _get(value: Any, path: Path) -> Any:
    for key in path:
        if not isinstance(value, dict | list):
            return _MISSING
        try:
            value = value[key]
        except (LookupError, TypeError):
            return _MISSING
    return value


def _with_value(container: Any, path: Path, value: object) -> Any:
    """A copy of the container that has the value at this path."""
    if not path:
        return value

    key, *rest = path
    if isinstance(key, str):
        entries = container if isinstance(container, dict) else {}
        return entries | {key: _with_value(entries.get(key), rest, value)}

    items = list(container) if isinstance(container, list) else []
    items += [None] * (max(key + 1, -key) - len(items))
    items[key] = _with_value(items[key], rest, value)
    return items
