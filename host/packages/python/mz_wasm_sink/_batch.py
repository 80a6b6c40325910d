"""Converts the batches of `tail --format=parts-v1` to Python values."""

import json
from base64 import b64decode
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import date, datetime, time
from decimal import Decimal
from itertools import repeat
from typing import Any, NamedTuple
from uuid import UUID


class Change(NamedTuple):
    """A row that was added or removed. Within a view and timestamp, removals come first."""

    view: str
    """The name that was passed to `subscribe`, or "query"."""
    timestamp: int
    """Materialize's logical time, in milliseconds since the epoch."""
    diff: int
    """The number of copies added, or removed if negative. With a key, 1 puts and -1 deletes."""
    row: dict[str, Any]
    """Exact values by column name. Dates and times that Python cannot represent stay strings."""


@dataclass(frozen=True, slots=True)
class Batch:
    """The changes of complete timestamps, or one part of them."""

    first: bool
    """Whether this is a first part, which cancels any parts since the last token."""
    replace: list[str]
    """The views to clear before applying the changes."""
    changes: list[Change]
    frontier: int | None
    """On a last part: all changes before this time have been delivered."""
    token: str | None
    """On a last part: the value for `resume` that continues after this batch."""


def _time(text: str) -> time | str:
    # Python 3.14 would read the end of the day as its start.
    return text if text.startswith("24") else time.fromisoformat(text)


_TEMPORAL: dict[str, Callable[[Any], Any]] = {
    "date": date.fromisoformat,
    "time": _time,
    "timestamp": datetime.fromisoformat,
    "timestamptz": datetime.fromisoformat,
}
_SCALARS: dict[str, Callable[[Any], Any]] = {
    "int64": int,
    "float": float,
    "numeric": Decimal,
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


def _column(kind: Any, values: list[Any]) -> list[Any]:
    if kind == "json" or isinstance(kind, dict):
        return [None if text is None else _value(kind, _parse_exact(text)) for text in values]
    convert = _SCALARS.get(kind)
    if convert is None:
        return values
    try:
        return [None if value is None else convert(value) for value in values]
    except ValueError:
        return [_value(kind, value) for value in values]


def _changes(group: dict[str, Any]) -> Iterable[Change]:
    # Filling copies of one dictionary by column is faster than building each row from pairs.
    template = dict.fromkeys(column["name"] for column in group["columns"])
    rows = [template.copy() for _ in group["diffs"]]
    for column, values in zip(group["columns"], group["values"]):
        name = column["name"]
        for row, value in zip(rows, _column(column["type"], values)):
            row[name] = value
    fields = zip(repeat(group["view"]), repeat(int(group["timestamp"])), group["diffs"], rows)
    # Unlike `Change(...)`, this runs no Python function for each row.
    return map(tuple.__new__, repeat(Change), fields)


def decode_batch(message: dict[str, Any]) -> Batch:
    changes: list[Change] = []
    for group in message["changes"]:
        changes.extend(_changes(group))
    frontier = None if message["frontier"] is None else int(message["frontier"])
    return Batch(message["first"], message["replace"], changes, frontier, message["token"])
