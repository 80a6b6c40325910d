"""Derives the schema keyword `mz:columns` from the `TypedDict` of a sink's rows."""

import re
from collections.abc import Callable, Mapping
from datetime import date, datetime, time
from decimal import Decimal
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from mz_sink import exact_json

Converter = Callable[[Any], Any]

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

_DELIVERED: dict[object, str] = {
    bool: "bool boolean",
    int: "smallint integer int int2 int4 int8 bigint uint2 uint4 uint8 mz_timestamp",
    float: "real float float4 float8 double",
    Decimal: "numeric decimal dec",
    str: "text varchar char character uuid interval",
    bytes: "bytea",
    date: "date",
    time: "time",
    datetime: "timestamp timestamptz",
    Any: "json jsonb",
}
"""For each type in `Change.row`, the first words of the SQL types that have it."""


def _exact_text(value: Any) -> str:
    return value if isinstance(value, str) else exact_json.dumps(value).strip('"')


_CONVERTERS: dict[tuple[object, object], Converter] = {
    (Decimal, float): float,
    (int, float): float,
    (int, Decimal): Decimal,
    (float, Decimal): lambda value: Decimal(repr(value)),
    **{(found, str): _exact_text for found in (int, float, Decimal, bytes, date, time, datetime)},
}
"""By the delivered and the declared type."""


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
    converters(row_type)
    return columns


@cache
def converters(row_type: type) -> dict[str, Converter]:
    """The functions for the columns whose declared type is not the one that `Change.row` has.
    Raises `TypeError` if there is no such function."""
    hints = get_type_hints(row_type, include_extras=True).items()
    found = ((name, _converter(name, hint, _sql_type(name, hint)[0])) for name, hint in hints)
    return {name: convert for name, convert in found if convert}


def _converter(column: str, hint: Any, sql: str) -> Converter | None:
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in (Annotated, Union, UnionType):
        return _converter(column, next(inner for inner in arguments if inner is not NoneType), sql)
    if origin is Literal:
        return _converter(column, _literal_type(column, arguments), sql)
    sql = sql.strip().lower()
    element = re.fullmatch(r"(.*?)\s*(?:\[\]| list)|map\s*\[\s*text\s*=>(.*)\]", sql)
    word = re.split(r"\W", sql)[0]
    delivered = next((kind for kind, names in _DELIVERED.items() if word in names.split()), None)
    if element:
        delivered = list if element[1] else dict
    if hint is Any or delivered is None or (delivered is Any and origin in (list, dict)):
        return None
    if element and origin is delivered:
        # All dimensions of an array have the same SQL type.
        is_dimension = get_origin(arguments[-1]) is list and sql.endswith("[]")
        convert = _converter(column, arguments[-1], sql if is_dimension else element[1] or element[2])
        return convert and _for_elements(convert)
    if hint is delivered:
        return None
    if _is_uuid(hint) and word == "uuid" and not element:
        return hint
    if convert := _CONVERTERS.get((delivered, hint)):
        return convert
    expected = getattr(delivered, "__name__", "Any")
    raise TypeError(f"the column {column} cannot be {hint}: declare {sql} as {expected}")


def _for_elements(convert: Converter) -> Converter:
    def convert_all(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: item if item is None else convert(item) for name, item in value.items()}
        return [item if item is None else convert(item) for item in value]

    return convert_all


def _is_uuid(hint: object) -> bool:
    """Avoids importing `uuid` into every component."""
    return isinstance(hint, type) and (hint.__module__, hint.__name__) == ("uuid", "UUID")


def _literal_type(column: str, values: tuple[object, ...]) -> type:
    kinds = {type(value) for value in values} - {NoneType}
    if len(kinds) != 1:
        raise TypeError(f"the values of the column {column} must all have one type")
    return kinds.pop()


def _sql_type(column: str, hint: object) -> tuple[str, bool]:
    """The SQL type of an annotation, and whether the annotation allows None."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Annotated:
        sql, nullable = _sql_type(column, arguments[0])
        return next((note for note in arguments[1:] if isinstance(note, str)), sql), nullable
    if origin in (Union, UnionType) and len(arguments) == 2 and NoneType in arguments:
        return _sql_type(column, arguments[1 - arguments.index(NoneType)])[0], True
    if origin is Literal:
        return _sql_type(column, _literal_type(column, arguments))[0], None in arguments
    if _is_uuid(hint):
        return "uuid", False
    if hint in _SQL_TYPES:
        return _SQL_TYPES[hint], hint is Any
    if origin is list and arguments:
        return f"{_sql_type(column, arguments[0])[0].removesuffix('[]')}[]", False
    if origin is dict and arguments[:1] == (str,):
        return f"map[text=>{_sql_type(column, arguments[1])[0]}]", False
    raise TypeError(
        f"the column {column} cannot be {hint}: use bool, int, float, Decimal, str, bytes, date, "
        "time, datetime, UUID, Literal[...], Any, list[...] or dict[str, ...], and "
        'Annotated[int, "integer"] to name another SQL type'
    )
