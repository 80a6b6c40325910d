"""Converts typed JSON to Python objects."""

import re
from binascii import a2b_base64
from collections.abc import Callable
from datetime import date, datetime
from typing import Any

from mz_sink.sink import ValueType
from mz_sink.values import READERS

Reader = Callable[[Any], Any]

_SUPPORTED_YEAR = re.compile(r"(?!0000)\d{4}-")


def _temporal(parse: Reader) -> Reader:
    """Years that Python lacks stay strings."""
    return lambda text: parse(text) if _SUPPORTED_YEAR.match(text) else text


_CONVERTED: dict[str, Reader | None] = {
    "json": None,
    "bytes": a2b_base64,
    "date": _temporal(date.fromisoformat),
    "timestamp": _temporal(datetime.fromisoformat),
    "timestamp-tz": _temporal(datetime.fromisoformat),
}


def differs_from_text(value_type: ValueType | None) -> bool:
    return isinstance(value_type, dict) or value_type in _CONVERTED


def has_json(value_type: ValueType | None) -> bool:
    if not isinstance(value_type, dict):
        return value_type == "json"
    return any(map(has_json, dict(value_type.get("record", value_type)).values()))


def reader(value_type: ValueType) -> Reader | None:
    """The function that converts a value other than NULL; None if parsed JSON is already right."""
    if isinstance(value_type, str):
        return _CONVERTED.get(value_type, READERS.get(value_type))
    ((kind, inner),) = value_type.items()
    if kind == "record":
        fields = {name: reader(field) for name, field in inner}
        return _object_reader(fields.get)
    read = reader(inner)
    if read is None:
        return None
    if kind == "map":
        return _object_reader(lambda _: read)

    def read_list(items: Any) -> Any:
        if not isinstance(items, list):
            return items
        # A nested list is another dimension, or an inner list with the same scalars.
        return [read_list(item) if isinstance(item, list) else _apply(read, item) for item in items]

    return read if isinstance(inner, dict) and inner.keys() & {"array", "list"} else read_list


def _object_reader(reader_of: Callable[[str], Reader | None]) -> Reader:
    def read(members: Any) -> Any:
        # The host sends a value that it cannot decode as a string.
        if not isinstance(members, dict):
            return members
        return {name: _apply(reader_of(name), value) for name, value in members.items()}

    return read


def _apply(read: Reader | None, value: Any) -> Any:
    return value if read is None or value is None else read(value)
