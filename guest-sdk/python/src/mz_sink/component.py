"""Wraps an author's sink in the exports of a component. Usable only while a component is built."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import cache
from itertools import zip_longest
from typing import Any, TypeVar

from componentize_py_types import Err
from wit_world import exports
from wit_world.exports import sink as contract
from wit_world.imports import changes, types

from mz_sink import runtime
from mz_sink.calls import Calls
from mz_sink.errors import Conflict, Permanent, Retryable, SinkError
from mz_sink.imports import HostBatch
from mz_sink.sink import Column, Context, Sink, View

T = TypeVar("T")


def component(author: type[Sink]) -> dict[str, type]:
    """Makes the exports from an author's class, by the names that componentize-py looks for. It
    uses only those that the world exports."""
    calls = Calls(author)
    return lazy_component(lambda: calls)


def lazy_component(load: Callable[[], Calls]) -> dict[str, type]:
    """As `component`, but loads the sink at the first call of an instance."""
    calls = cache(load)

    class Component(exports.Sink):  # type: ignore[misc]
        def describe(self) -> contract.Description:
            described = calls().description
            return contract.Description(
                name=described.name,
                version=described.version,
                guarantee=getattr(contract.Guarantee, _constant(described.guarantee)),
                envelope=getattr(types.Envelope, _constant(described.envelope)),
                netted=described.netted,
                config_schema=json.dumps(described.config),
            )

        def open(self, context: contract.Context) -> str | None:
            calls()
            runtime.begin()
            return _told(lambda: calls().open(_context(context)))

        def checkpoint(self) -> str | None:
            return _told(calls().checkpoint)

        def write(self, batch: Any, expected: str | None, next: str) -> None:
            with batch:
                _told(lambda: calls().write(HostBatch(batch), expected, next))

        def close(self) -> None:
            calls().close()

    class Maintenance:
        def run(self, committed: int) -> None:
            _told(lambda: calls().maintain(committed))

    class ReadBack:
        def rows(self, view: int, after: bytes | None, max: int) -> Any:
            return exports.read_back.Page(*_told(lambda: calls().rows(view, after, max)))

    class Retirement:
        def belongings(self) -> list[str]:
            return _told(calls().belongings)

        def retire(self, expected: str, keep_data: bool) -> None:
            _told(lambda: calls().retire(expected, keep_data))

    return {
        "Sink": Component,
        "Maintenance": Maintenance,
        "ReadBack": ReadBack,
        "Retirement": Retirement,
    }


def _told(call: Callable[[], T]) -> T:
    """Converts errors to those of the contract."""
    try:
        return call()
    except SinkError as error:
        raise Err(_error(error)) from None


def _error(error: SinkError) -> Any:
    if isinstance(error, Conflict):
        return types.Error_Conflict(error.found)
    failure = types.Failure(error.code, error.message, error.retry_after_ms)
    if isinstance(error, Retryable):
        return types.Error_Retryable(failure)
    if isinstance(error, Permanent):
        return types.Error_Permanent(failure)
    return types.Error_Unknown(failure)


def _context(context: contract.Context) -> Context:
    """Converts the contract's context for authors: settings are parsed, and types and keys are
    names."""
    views = []
    for position, view in enumerate(context.views):
        typed = changes.value_types(position)
        columns = tuple(_column(*pair) for pair in zip_longest(view.columns, typed or ()))
        views.append(View(view.name, columns, tuple(columns[index].name for index in view.key)))
    return Context(context.sink_id, json.loads(context.config), tuple(views))


def _column(column: Any, value_type: Any) -> Column:
    # For example, `ColumnType_TimestampTz` becomes `timestamp-tz`.
    words = re.findall("[A-Z][a-z0-9]*", type(column.ty).__name__.partition("_")[2])
    kind = "-".join(words).lower()
    argument = getattr(column.ty, "value", None)
    return Column(
        column.name,
        kind,
        column.nullable,
        scale=argument if kind == "numeric" else None,
        sql_type=argument if kind == "other" else None,
        value_type=json.loads(value_type.shape) if value_type else None,
    )


def _constant(name: str) -> str:
    return name.replace("-", "_").upper()
