"""The rows of one write, pulled piece by piece from the host as JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cached_property
from typing import Any, Protocol

from mz_sink.errors import Permanent
from mz_sink.keys import digest, key_text
from mz_sink.sink import Context, View
from mz_sink.values import READERS, Value, text_of

CHUNK = 1 << 20
"""How much is pulled at once by default, in bytes."""

# The separator between two rows. It cannot occur inside a text, because quotes are escaped there.
BETWEEN_ROWS = '}},{"i":'
BEFORE_VALUES = '"row":'


class HostBatch(Protocol):
    """The batch that the host lends for a write. Its errors are `SinkError`s."""

    lower: int
    upper: int
    committed: int | None
    generation: int
    epoch: int
    rows: int
    snapshot_of: list[int]

    def next_json(self, max_bytes: int) -> str | None: ...
    def origin(self, view: int) -> str | None: ...
    def rewind(self) -> None: ...
    def reject(self, row: int, category: str, message: str) -> None: ...


class _Layout:
    """Precomputed values that are needed for each row of a view."""

    def __init__(self, view: View, is_snapshot: bool) -> None:
        self.view = view
        self.is_snapshot = is_snapshot
        types = {column.name: column.type for column in view.columns}
        self.key = [(name, types[name]) for name in view.key]
        self.readers = [
            (column.name, READERS[column.type]) for column in view.columns if column.type in READERS
        ]


class Batch:
    """The rows of one `write`: all changes in `[lower, upper)`. It cannot be used after `write`
    returns."""

    def __init__(self, host: HostBatch, context: Context) -> None:
        self._host = host
        self._sink_id = context.sink_id
        self._layouts = [
            _Layout(view, index in host.snapshot_of) for index, view in enumerate(context.views)
        ]
        self.lower = host.lower
        self.upper = host.upper
        """The committed frontier after this batch."""
        self.committed = host.committed
        """The committed frontier before this batch; None before the first commit."""
        self.generation = host.generation
        self.epoch = host.epoch
        self.rows = host.rows

    @property
    def snapshot_of(self) -> list[View]:
        """The views for which this batch is a complete snapshot. Replace the rows that the target
        has for them."""
        return [layout.view for layout in self._layouts if layout.is_snapshot]

    def chunks(self, max_bytes: int = CHUNK) -> Iterator[list[Change]]:
        """Returns the changes in pieces, for example one for each request. The rows of a piece are
        of one view. Their JSON has at most `max_bytes`, unless a single row is larger."""
        while (text := self._host.next_json(int(max_bytes))) is not None:
            chunk = _Chunk(text, self._sink_id, self._layouts)
            changes = [Change(row, index, chunk) for index, row in enumerate(chunk.rows)]
            if len(text.encode()) <= max_bytes:
                yield changes
            else:
                yield from _pieces(changes, max_bytes)

    def __iter__(self) -> Iterator[Change]:
        for chunk in self.chunks():
            yield from chunk

    def origin(self, view: View) -> str | None:
        """An opaque name for the history that a view's rows come from; None if there is no such
        view. It changes when another object takes the view's name, so include it in idempotency
        keys of your own. The world must export `materialize:sink/sink@0.1.1`."""
        names = [layout.view.name for layout in self._layouts]
        return self._host.origin(names.index(view.name)) if view.name in names else None

    def rewind(self) -> None:
        """Goes back to the first row."""
        self._host.rewind()

    def reject(self, change: Change, category: str, message: str) -> None:
        """Rejects one row; the rest may still be committed. Neither text may contain a row
        value."""
        self._host.reject(change.position, str(category), str(message))


def _pieces(changes: list[Change], max_bytes: int) -> Iterator[list[Change]]:
    """The host estimates the size from the average row, so a few long rows can exceed the requested
    size."""
    piece: list[Change] = []
    size = 0
    for change in changes:
        size += change.size
        if piece and size > max_bytes:
            yield piece
            piece, size = [], change.size
        piece.append(change)
    yield piece


class _Chunk:
    def __init__(self, text: str, sink_id: str, layouts: list[_Layout]) -> None:
        self.text = text
        self.rows: list[dict[str, Any]] = json.loads(text)
        self.sink_id = sink_id
        self.layouts = layouts

    @cached_property
    def parts(self) -> list[str]:
        """Returns the text of each row, up to the end of its values."""
        parts = self.text[: -len("}]")].split(BETWEEN_ROWS)
        if len(parts) != len(self.rows):
            raise Permanent(
                "malformed-rows", "the host sent rows in a form that this SDK does not know"
            )
        return [f"{part}}}" for part in parts[:-1]] + parts[-1:]


class Change:
    """One change of one row."""

    __slots__ = ("_raw", "_index", "_chunk", "_layout")

    def __init__(self, raw: dict[str, Any], index: int, chunk: _Chunk) -> None:
        self._raw = raw
        self._index = index
        self._chunk = chunk
        self._layout = chunk.layouts[raw["view"]]

    @property
    def op(self) -> str:
        """`put`, or `delete`: the row was deleted, and only its key has values (upsert
        envelope)."""
        return self._raw["op"]

    @property
    def view(self) -> View:
        return self._layout.view

    @property
    def row(self) -> dict[str, Value]:
        """The exact values by column name: `int`, `float`, `Decimal`, `bytes`, and `date`, `time`
        or `datetime` for years that Python supports. Everything else is text."""
        row = dict(self._raw["row"])
        for name, read in self._layout.readers:
            if row[name] is not None:
                row[name] = read(row[name])
        return row

    @property
    def json(self) -> str:
        """The row as JSON, exactly as the host wrote it."""
        part = self._chunk.parts[self._index]
        return part[part.index(BEFORE_VALUES) + len(BEFORE_VALUES) :]

    @property
    def size(self) -> int:
        """Length of `json` in bytes."""
        return len(self.json.encode())

    @property
    def key_text(self) -> str:
        """`key` as JSON. The text is the same in every language's SDK."""
        return key_text(self.key)

    @property
    def key(self) -> list[str | None]:
        """Values of the key columns as Materialize writes them."""
        row = self._raw["row"]
        return [text_of(row[name], column_type) for name, column_type in self._layout.key]

    @property
    def time(self) -> int:
        """Materialize timestamp in milliseconds."""
        return int(self._raw["ts"])

    @property
    def ordinal(self) -> int:
        """Position among the rows of the same view and timestamp."""
        return self._raw["ord"]

    @property
    def count(self) -> int:
        """Multiplicity (diff envelope), otherwise 1."""
        return int(self._raw["n"])

    @property
    def position(self) -> int:
        """Position in the batch."""
        return self._raw["i"]

    @property
    def idempotency_key(self) -> str:
        """Identifies this change, and is the same when the change is sent again. A target can use
        it to recognise duplicates."""
        kind = "snapshot" if self._layout.is_snapshot else "change"
        names = [self._chunk.sink_id, self.view.name, str(self.time), self.key, self.ordinal]
        return digest([kind, *names])

    @property
    def correlation_key(self) -> str:
        """Identifies the changed key. All changes of the same key have the same value."""
        return digest([self._chunk.sink_id, self.view.name, self.key])
