"""Derives the schema keyword `mz:columns` from the `TypedDict` of a sink's rows."""

from collections.abc import Mapping
from datetime import date, datetime, time
from decimal import Decimal
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints

_SQL_TYPES: dict[object, str] = {
    bool: "boolean",
    int: "bigint",
    float: "double precision",
    Decimal: "numeric",
    str: "text",
    bytes: "bytea",
    date: "date",
    time: "time",
    datetime: "timestamptz",
    Any: "jsonb",
    dict[str, Any]: "jsonb",
}


def declaration(row_type: type | Mapping[str, type]) -> dict[str, Any]:
    """The declaration of one `TypedDict` for all views, or of one for each view."""
    if isinstance(row_type, Mapping):
        return {view: _columns(of_view) for view, of_view in row_type.items()}
    return _columns(row_type)


def _columns(row_type: type) -> dict[str, str]:
    # Unlike `is_typeddict`, this accepts the class of `typing_extensions` too.
    if not hasattr(row_type, "__required_keys__"):
        raise TypeError("row_type must be a TypedDict, or a dict with one for each view")
    columns = {}
    for name, hint in get_type_hints(row_type, include_extras=True).items():
        sql, nullable = _sql_type(name, hint)
        columns[name] = sql if nullable else f"{sql} not null"
    return columns


def _sql_type(column: str, hint: object) -> tuple[str, bool]:
    """The SQL type of an annotation, and whether the annotation allows None."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Annotated:
        sql, nullable = _sql_type(column, arguments[0])
        return next((note for note in arguments[1:] if isinstance(note, str)), sql), nullable
    if origin in (Union, UnionType) and len(arguments) == 2 and NoneType in arguments:
        return _sql_type(column, arguments[1 - arguments.index(NoneType)])[0], True
    if hint in _SQL_TYPES:
        return _SQL_TYPES[hint], hint is Any
    if origin is list and arguments:
        return f"{_sql_type(column, arguments[0])[0].removesuffix('[]')}[]", False
    if origin is dict and arguments[:1] == (str,):
        return f"map[text=>{_sql_type(column, arguments[1])[0]}]", False
    raise TypeError(
        f"the column {column} cannot be {hint}: use bool, int, float, Decimal, str, bytes, date, "
        'time, datetime, Any, list[...] or dict[str, ...], and Annotated[str, "uuid"] to name '
        "another SQL type"
    )
