"""Rows by key, and the net changes between two versions of them."""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from ._batch import Batch, Change, column_types
from ._error import SubscribeError
from ._keys import hashable, key_of

Row = dict[str, Any]
Table = dict[Hashable, Row]
# All rows of a duplicated key by their `repr`, with their numbers of copies.
RowCounts = dict[str, tuple[Row, int]]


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
    """The parts since the last commit. Readers see none of them until `commit`."""

    def __init__(
        self, tables: dict[str, Table], keys: dict[str, list[str]], allows_duplicates: bool
    ) -> None:
        self._allows_duplicates = allows_duplicates
        self._duplicates: dict[str, dict[Hashable, RowCounts]] = {view: {} for view in tables}
        self._tables = tables
        self._keys = keys
        self.types: dict[str, dict[str, Any]] = {}
        self._replaced: dict[str, Table] = {}
        self._edits: dict[str, dict[Hashable, Row | None]] = {view: {} for view in tables}

    def add(self, batch: Batch) -> None:
        for view in batch.replace:
            self._replaced[view], self._edits[view], self._duplicates[view] = {}, {}, {}
        self.types |= {view: {} for view in batch.replace} | column_types(batch)
        for change in batch.changes:
            view, key = change.view, self._key(change.view, change.row)
            table, edits = self._replaced.get(view), self._edits[view]
            if table is None:
                old = edits.pop(key) if key in edits else self._tables[view].get(key)
            else:
                old = table.pop(key, None)
            new = change.row if change.diff > 0 else None
            # Retractions come first, so a row that is still there is a duplicate.
            if change.diff + (old is not None) > 1 or key in self._duplicates[view]:
                if not self._allows_duplicates:
                    raise self._key_violation(view, key)
                new = self._count_duplicate(key, old, change)
            if table is None:
                edits[key] = new
            elif new is not None:
                table[key] = new

    def _count_duplicate(self, key: Hashable, old: Row | None, change: Change) -> Row | None:
        """Applies a change to a duplicated key. Returns the key's row if exactly one remains."""
        duplicates = self._duplicates[change.view]
        counts = duplicates.setdefault(key, {} if old is None else {repr(old): (old, 1)})
        row, count = counts.pop(repr(change.row), (change.row, 0))
        if count + change.diff:
            counts[repr(row)] = (row, count + change.diff)
        if len(counts) > 1 or any(copies != 1 for _, copies in counts.values()):
            return None
        del duplicates[key]
        return next((last for last, _ in counts.values()), None)

    def key_violation(self) -> SubscribeError | None:
        """Returns the error for the first key that is still duplicated."""
        for view, duplicates in self._duplicates.items():
            if duplicates:
                return self._key_violation(view, next(iter(duplicates)))
        return None

    def _key_violation(self, view: str, key: Hashable) -> SubscribeError:
        message = f"{view} has several rows with the same key, {key!r:.200}; choose a unique key"
        if any(self.types[view][column] == "json" for column in self._keys[view]):
            message += (
                ", or cast its jsonb to text, because 1 and true are the same key in Python,"
                " and so are JSON null and SQL NULL"
            )
        error = SubscribeError("key-violation", message)
        error.view, error.key = view, key
        return error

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
