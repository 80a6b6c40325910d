"""Batches and their changes."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from itertools import chain
from typing import Any

from ._values import decode_column


@dataclass(slots=True)
class Change:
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
    changes: Sequence[Change]
    """A read-only sequence. Each iteration creates new rows, which the caller may keep."""
    frontier: int | None
    """On a last part: all changes before this time have been delivered."""
    token: str | None
    """On a last part: the value for `resume` that continues after this batch."""


_GENERATOR = """
def changes(view, timestamp, tuples, {keys}):
    for diff, {values} in tuples:
        change = new(Change)
        change.view = view
        change.timestamp = timestamp
        change.diff = diff
        change.row = {{{items}}}
        yield change
"""


@cache
def _generator(width: int) -> Callable[..., Iterator[Change]]:
    """Compiles a generator of changes. The source depends only on the number of columns.

    It is much faster than calling `Change(...)` and `dict(zip(...))` for each row.
    """
    source = _GENERATOR.format(
        keys=", ".join(f"k{i}" for i in range(width)),
        values=", ".join(f"v{i}" for i in range(width)),
        items=", ".join(f"k{i}: v{i}" for i in range(width)),
    )
    scope: dict[str, Callable[..., Any]] = {"Change": Change, "new": object.__new__}
    exec(source, scope)  # noqa: S102 (no name or value is in the source)
    return scope["changes"]


class _Group:
    """The changes of one view at one timestamp, stored by column."""

    def __init__(self, group: dict[str, Any], payload: memoryview) -> None:
        self.view = group["view"]
        self.timestamp = int(group["timestamp"])
        self.diffs = decode_column("int64", group["diffs"], payload)
        self.names = [column["name"] for column in group["columns"]]
        self.types = [column["type"] for column in group["columns"]]
        self.columns = [
            decode_column(column["type"], values, payload)
            for column, values in zip(group["columns"], group["values"], strict=True)
        ]

    def __iter__(self) -> Iterator[Change]:
        tuples = zip(self.diffs, *self.columns)
        return _generator(len(self.names))(self.view, self.timestamp, tuples, *self.names)


class _Changes(Sequence[Change]):
    """Creates changes during iteration. A list of them would keep the garbage collector busy."""

    def __init__(self, groups: list[_Group]) -> None:
        self._groups = groups
        self._length = sum(len(group.diffs) for group in groups)

    @cached_property
    def _list(self) -> list[Change]:
        return list(self)

    def __iter__(self) -> Iterator[Change]:
        return chain.from_iterable(self._groups)

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: Any) -> Any:
        return self._list[index]

    def __eq__(self, other: object) -> bool:
        return self._list == other

    def __repr__(self) -> str:
        return repr(self._list)


def column_types(batch: Batch) -> dict[str, dict[str, Any]]:
    """Returns the types by view and column, for the views that have changes in a batch."""
    assert isinstance(batch.changes, _Changes)
    return {group.view: dict(zip(group.names, group.types)) for group in batch.changes._groups}


def decode_batch(message: dict[str, Any], payload: memoryview) -> Batch:
    changes = _Changes([_Group(group, payload) for group in message["changes"]])
    frontier = None if message["frontier"] is None else int(message["frontier"])
    return Batch(message["first"], message["replace"], changes, frontier, message["token"])
