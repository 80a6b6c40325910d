"""Converts the columns of `tail --format=parts-v1` to exact Python values."""

import json
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time
from decimal import MAX_PREC, Context, Decimal
from typing import Any
from uuid import UUID


def _time(text: str) -> time | str:
    value = time.fromisoformat(text)
    # Python 3.14 would read the end of the day as its start.
    return text if text.startswith("24") else value


_TEMPORAL: dict[str, Callable[[Any], Any]] = {
    "date": date.fromisoformat,
    "time": _time,
    "timestamp": datetime.fromisoformat,
    "timestamptz": datetime.fromisoformat,
}
_SCALARS: dict[str, Callable[[Any], Any]] = {
    "int64": int,
    "float": float,
    # As exact as `Decimal`, which looks up the thread's context for each value.
    "numeric": Context(prec=MAX_PREC).create_decimal,
    "bytes": b64decode,
    "uuid": UUID,
    **_TEMPORAL,
}
_parse_exact = json.JSONDecoder(parse_float=Decimal).decode


def _value(kind: Any, value: Any) -> Any:
    match kind, value:
        case _, None:
            return None
        case str(), _ if kind in _SCALARS:
            try:
                return _SCALARS[kind](value)
            except ValueError:
                if kind not in _TEMPORAL:
                    raise
        # An array's type does not state its number of dimensions.
        case {"array": _}, list():
            return [_value(kind, item) for item in value]
        case {"array": element}, _:
            return _value(element, value)
        case {"map": element}, dict():
            return {key: _value(element, item) for key, item in value.items()}
        case {"record": fields}, dict():
            kinds = {field["name"]: field["type"] for field in fields}
            return {key: _value(kinds.get(key), item) for key, item in value.items()}
    return value


def _unpack(encoding: str, data: memoryview) -> list[Any]:
    match encoding:
        case "boolean":
            return data.cast("?").tolist()
        case "int64":  # All supported platforms are little-endian.
            return data.cast("q").tolist()
        case "utf8":
            return str(data[:-1], "utf-8").split("\0")
    raise ValueError("unknown encoding")


def decode_column(kind: Any, column: list[Any] | dict[str, Any], payload: memoryview) -> list[Any]:
    if isinstance(column, list):
        return _convert(kind, column)
    values = _unpack(column["encoding"], payload[column["start"] : column["end"]])
    for row in column["nulls"]:
        values[row] = None
    return _convert(kind, values) if column["encoding"] == "utf8" else values


def _convert(kind: Any, values: list[Any]) -> list[Any]:
    if kind == "json" or isinstance(kind, dict):
        return [None if text is None else _value(kind, _parse_exact(text)) for text in values]
    convert = _SCALARS.get(kind)
    if convert is None:
        return values
    try:
        with suppress(TypeError):  # Every converter raises this for NULL.
            return list(map(convert, values))
        return [None if value is None else convert(value) for value in values]
    except ValueError:
        return [_value(kind, value) for value in values]
