"""The rows of one write, pulled piece by piece from the host as JSON."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from itertools import chain, repeat
from typing import TYPE_CHECKING, Any, Generic, Protocol

from mz_sink.chunk import Chunk, Layout
from mz_sink.keys import digest
from mz_sink.sink import Context, View
from mz_sink.transition import Transition

if TYPE_CHECKING:
    # `typing` has defaults only from Python 3.13 on. Type checkers bring this module along.
    from typing_extensions import TypeVar

    Row_co = TypeVar("Row_co", covariant=True, default=dict[str, Any])
else:
    from typing import TypeVar

    Row_co = TypeVar("Row_co", covariant=True)

CHUNK = 1 << 20
"""How much is pulled at once by default, in bytes."""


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
    def is_resync(self, view: int) -> bool: ...
    def rewind(self) -> None: ...
    def reject(self, row: int, category: str, message: str) -> None: ...


class Batch:
    """The rows of one `write`: all changes in `[lower, upper)`. It cannot be used after `write`
    returns."""

    def __init__(self, host: HostBatch, context: Context) -> None:
        self._host = host
        self._sink_id = context.sink_id
        self._layouts = [
            Layout(view, index in host.snapshot_of, host.is_resync(index))
            for index, view in enumerate(context.views)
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
        has for them. For an at-least-once sink, a snapshot may also contain deletes."""
        return [layout.view for layout in self._layouts if layout.is_snapshot]

    @property
    def resync_of(self) -> list[View]:
        """The views whose rows are a resync: the net difference between what was delivered and the
        view's current contents, after a gap in its history. Apply them as ordinary changes."""
        return [layout.view for layout in self._layouts if layout.is_resync]

    def chunks(self, max_bytes: int = CHUNK) -> Iterator[list[Change]]:
        """Returns the changes in pieces, for example one for each request. The rows of a piece are
        of one view. Their JSON has at most `max_bytes`, unless a single row is larger."""
        while (text := self._host.next_json(int(max_bytes))) is not None:
            chunk = Chunk(text, self._sink_id, self._layouts)
            changes = _changes(chunk)
            for piece in chunk.pieces(max_bytes):
                yield changes[piece]

    def _set_converters(self, view: View, converters: dict[str, Any]) -> None:
        for layout in self._layouts:
            if layout.view is view:
                layout.converters = converters

    def __iter__(self) -> Iterator[Change]:
        return chain.from_iterable(self.chunks())

    def origin(self, view: View) -> str | None:
        """An opaque name for the history that a view's rows come from; None if there is no such
        view. It changes when another object takes the view's name, so include it in idempotency
        keys of your own."""
        names = [layout.view.name for layout in self._layouts]
        return self._host.origin(names.index(view.name)) if view.name in names else None

    def acknowledge(self, change: Change, count: int = 1) -> None:
        """Reports that the receiver has accepted `count` consecutive changes, from `change` on. If
        the host skips the batch after its retries, only the others become dead letters."""
        self._host.acknowledge(change.position, count)

    def rewind(self) -> None:
        """Goes back to the first row."""
        self._host.rewind()

    def reject(self, change: Change, category: str, message: str) -> None:
        """Rejects one row; the rest may still be committed. Neither text may contain a row
        value."""
        self._host.reject(change.position, str(category), str(message))


def _changes(chunk: Chunk) -> list[Change]:
    """Fills the slots in one loop, because calling a constructor per row takes twice as long."""
    changes = list(map(object.__new__, repeat(Change, len(chunk.texts))))
    view = chunk.layout.view
    for index, change, op, text in zip(range(len(changes)), changes, chunk.ops, chunk.texts):
        change.op = op
        change.view = view
        change.json = text
        change._index = index
        change._chunk = chunk
    return changes


class Change(Generic[Row_co]):
    """One change of one row. In `Change[Customer]`, `row` has the sink's `row_type`."""

    __slots__ = ("op", "view", "json", "_index", "_chunk")

    op: str
    """`put`, or `delete`: the row was deleted, and only its key has values (upsert envelope)."""
    view: View
    json: str
    """The row as JSON, exactly as the host wrote it."""
    _index: int
    _chunk: Chunk

    @property
    def row(self) -> Row_co:
        """The exact values by column name: `int`, `float`, `Decimal`, `bytes`, and `date`, `time`
        or `datetime` for years that Python supports. With typed values, arrays, lists, maps,
        records and `jsonb` are `list` and `dict`. Everything else is text."""
        chunk = self._chunk
        row: Any = chunk.values[self._index].copy()
        for name, read in chunk.layout.readers:
            if row[name] is not None:
                row[name] = read(row[name])
        for name, convert in chunk.layout.converters.items():
            if row.get(name) is not None:
                row[name] = convert(row[name])
        return row

    @property
    def json_row(self) -> dict[str, Any]:
        """`json`, parsed. Unlike `row`, any JSON encoder accepts it. It is exact too: `numeric`,
        integers beyond 2^53, dates and bytes are strings. Encoders other than the SDK's round a
        fraction in typed `jsonb` to a float."""
        return self._chunk.values[self._index].copy()

    @property
    def size(self) -> int:
        """Length of `json` in bytes."""
        return len(self.json.encode())

    @property
    def key_text(self) -> str:
        """`key` as JSON. The text is the same in every language's SDK."""
        return self._chunk.key_texts[self._index]

    @property
    def id(self) -> str:
        """The SHA-256 of `key_text` in hexadecimal: a stable id that is valid in any target."""
        return hashlib.sha256(self.key_text.encode()).hexdigest()

    @property
    def key(self) -> list[str | None]:
        """Values of the key columns as Materialize writes them."""
        return self._chunk.key(self._index)

    @property
    def time(self) -> int:
        """Materialize timestamp in milliseconds."""
        return int(self._chunk.heads[self._index][2])

    @property
    def ordinal(self) -> int:
        """Position among the rows of the same view and timestamp."""
        return int(self._chunk.heads[self._index][3])

    @property
    def count(self) -> int:
        """Multiplicity (diff envelope), otherwise 1."""
        return int(self._chunk.heads[self._index][4])

    @property
    def resync(self) -> bool:
        """Whether this change is part of a resync: see `Batch.resync_of`."""
        return self._chunk.layout.is_resync

    @property
    def transition(self) -> Transition:
        """The rows before and after this change. Raises `ValueError` unless the sink has asked for
        previous rows."""
        return Transition.parse(self.json, is_delete=self.op == "delete")

    @property
    def position(self) -> int:
        """Position in the batch."""
        return int(self._chunk.heads[self._index][0])

    @property
    def idempotency_key(self) -> str:
        """Identifies this change, and is the same when the change is sent again. A target can use
        it to recognise duplicates."""
        kind = "snapshot" if self._chunk.layout.is_snapshot else "change"
        names = [self._chunk.sink_id, self.view.name, str(self.time), self.key, self.ordinal]
        return digest([kind, *names])

    @property
    def correlation_key(self) -> str:
        """Identifies the changed key. All changes of the same key have the same value."""
        return digest([self._chunk.sink_id, self.view.name, self.key])
