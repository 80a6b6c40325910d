"""Rows by key, and the net changes between two versions of them."""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from ._batch import Batch, column_types
from ._error import SubscribeError
from ._keys import hashable, key_of

Row = dict[str, Any]
Table = dict[Hashable, Row]


@dataclass(frozen=True, slots=True)
class RowChange:
    """The net change of one key."""

    view: str
    """The name that was passed to `LiveView`, or "query"."""
    key: Any
    """The value of the key column, or a tuple if there are several."""
    before: Row | None
    """None for an insert."""
    after: Row | None
    """None for a delete."""


def is_same(before: Row | None, after: Row | None) -> bool:
    if before is None or after is None:
        return before is after
    # `==` takes 1 for True in JSON, and no NaN for itself.
    return repr(before) == repr(after)


class Transaction:
    """The parts since the last token. Readers see none of them until `commit`."""

    def __init__(self, tables: dict[str, Table], keys: dict[str, list[str]]) -> None:
        self._tables = tables
        self._keys = keys
        self.types: dict[str, dict[str, Any]] = {}
        self._replaced: dict[str, Table] = {}
        self._edits: dict[str, dict[Hashable, Row | None]] = {view: {} for view in tables}

    def add(self, batch: Batch) -> None:
        self._replaced.update({view: {} for view in batch.replace})
        self.types |= {view: {} for view in batch.replace} | column_types(batch)
        for change in batch.changes:
            view, key = change.view, self._key(change.view, change.row)
            table = self._replaced.get(view)
            if table is None:
                edits = self._edits[view]
                old = edits.pop(key) if key in edits else self._tables[view].get(key)
                edits[key] = change.row if change.diff > 0 else None
            else:
                old = table.pop(key, None)
                if change.diff > 0:
                    table[key] = change.row
            # Retractions come first, so a row that is still there is a duplicate.
            if change.diff + (old is not None) > 1:
                raise self._key_violation(view)

    def _key_violation(self, view: str) -> SubscribeError:
        message = f"{view} has several rows with the same key; choose a unique key"
        if any(self.types[view][column] == "json" for column in self._keys[view]):
            message += (
                ", or cast its jsonb to text, because 1 and true are the same key in Python,"
                " and so are JSON null and SQL NULL"
            )
        return SubscribeError("key-violation", message)

    def _key(self, view: str, row: Row) -> Hashable:
        try:
            return hashable(key_of(self._keys[view], row))
        except KeyError as error:
            message = f"{view} has no key column {error}; choose from {', '.join(row)}"
            raise SubscribeError("no-key", message) from None

    def changes(self) -> list[RowChange]:
        """Returns what `commit` will change."""
        return [
            RowChange(view, key, table.get(key), after)
            for view, table in self._tables.items()
            for key, after in self._written(view)
            if not is_same(table.get(key), after)
        ]

    def _written(self, view: str) -> Iterator[tuple[Hashable, Row | None]]:
        yield from self._edits[view].items()
        if (new := self._replaced.get(view)) is not None:
            yield from ((key, None) for key in self._tables[view] if key not in new)
            yield from new.items()

    def commit(self) -> None:
        self._tables.update(self._replaced)
        for view, edits in self._edits.items():
            table = self._tables[view]
            for key, row in edits.items():
                # Assigning alone would keep an old key that is merely equal, such as 1 for True.
                table.pop(key, None)
                if row is not None:
                    table[key] = row


def merge(pending: dict[tuple[str, Hashable], RowChange], changes: Iterable[RowChange]) -> None:
    """Adds later changes, so that each key keeps only its net change."""
    for change in changes:
        earlier = pending.pop((change.view, change.key), None)
        if earlier is not None:
            if is_same(earlier.before, change.after):
                continue
            change = RowChange(change.view, change.key, earlier.before, change.after)
        pending[change.view, change.key] = change


def for_consumer(changes: Iterable[RowChange], keys: dict[str, list[str]]) -> list[RowChange]:
    """Splits each update whose key is merely equal, such as 1 and True, and puts deletes first.

    A consumer may tell such keys apart, or may take different ones, such as 1 and "1", for the same.
    """
    deletes, others = [], []
    for change in changes:
        view, before, after = change.view, change.before, change.after
        old, new = (row and key_of(keys[view], row) for row in (before, after))
        if before is not None and (after is None or repr(old) != repr(new)):
            deletes.append(RowChange(view, hashable(old), before, None))
            before = None
        if after is not None:
            others.append(RowChange(view, hashable(new), before, after))
    return deletes + others
