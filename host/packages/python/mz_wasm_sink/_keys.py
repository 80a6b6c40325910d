"""Turns the values of key columns into dictionary keys."""

import math
from collections.abc import Hashable
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

_CLASSES: dict[str, tuple[type, ...]] = {
    "boolean": (bool,),
    "int32": (int,),
    "int64": (int,),
    "float": (float, int),
    "numeric": (Decimal, int),
    "bytes": (bytes, bytearray, memoryview),
    "uuid": (UUID,),
    "date": (date,),
    "time": (time,),
    "timestamp": (datetime,),
    "timestamptz": (datetime,),
    "json": (dict, list, str, int, Decimal, bool, tuple, frozenset),
    "array": (list, tuple),
    "map": (dict, frozenset),
    "record": (dict, frozenset),
}
# Dates and times that Python cannot represent stay strings, which start like this.
_UNREPRESENTABLE = ("+", "-", "0000-", "24:")


def hashable(value: Any) -> Hashable:
    """Returns the dictionary key for a value, or for a list of values."""
    match value:
        case list() | tuple():
            return tuple(map(hashable, value))
        case dict():
            return frozenset((name, hashable(item)) for name, item in value.items())
        case bytearray() | memoryview():
            return bytes(value)
        case float() | Decimal() if math.isnan(value):
            # A dictionary finds a NaN only by its identity.
            return math.nan
    return value


def key_of(columns: list[str], row: dict[str, Any]) -> Any:
    """Returns the value of the key column, or a list if there are several."""
    return row[columns[0]] if len(columns) == 1 else [row[it] for it in columns]


def lookup_key(columns: list[str], types: dict[str, Any], key: Any) -> Hashable:
    """Returns the dictionary key for a caller's key. Raises TypeError if no row can have it.

    `types` is empty until the view has had a row.
    """
    values = key if isinstance(key, list | tuple) else [key]
    if len(columns) == 1 and _name(types.get(columns[0], "json")) in ("json", "array"):
        values = [key]
    if len(values) != len(columns):
        raise TypeError(f"the key takes one value for each of its columns: {', '.join(columns)}")
    for column, value in zip(columns, values):
        if column in types and not _fits(types[column], value):
            raise TypeError(f"the key column {column!r} takes {_expected(types[column])}")
    return hashable(values[0] if len(values) == 1 else values)


def _name(kind: Any) -> str:
    return kind if isinstance(kind, str) else next(iter(kind))


def _expected(kind: Any) -> str:
    name = _name(kind)
    zone = {"timestamp": " without a time zone", "timestamptz": " with a time zone"}.get(name, "")
    return " or ".join(it.__name__ for it in _CLASSES.get(name, (str,))) + zone


def _fits(kind: Any, value: Any) -> bool:
    name = _name(kind)
    match value:
        case None:
            return True
        case bool():
            return name in ("boolean", "json")
        case datetime():
            return name == ("timestamp" if value.utcoffset() is None else "timestamptz")
        case str() if name in ("date", "time", "timestamp", "timestamptz"):
            return value.startswith(_UNREPRESENTABLE)
        case float() if name == "numeric":
            return math.isnan(value)  # As `hashable` returns it.
        case list() | tuple() if name == "array":
            # An array's type does not state its number of dimensions.
            return all(_fits(kind, item) or _fits(kind["array"], item) for item in value)
    return isinstance(value, _CLASSES.get(name, (str,)))
