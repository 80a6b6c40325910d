"""The interface that a sink implements, and the objects that it gets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, Protocol

if TYPE_CHECKING:
    from mz_sink.batch import Batch

Guarantee = Literal["transactional", "convergent", "at-least-once"]
Envelope = Literal["upsert", "diff"]
ValueType = str | dict[str, Any]
"""A name as in `Column.type`, or `{"array": T}`, `{"list": T}`, `{"map": T}` or
`{"record": [[field, T], ...]}`."""

NO_SETTINGS = {"type": "object", "additionalProperties": False}


@dataclass(frozen=True)
class Description:
    """Describes a sink."""

    name: str
    """A short name in lower case."""
    version: str
    guarantee: Guarantee
    """`transactional`: data and checkpoint commit in one transaction. `convergent`: writes are
    idempotent by key, and the checkpoint is written last. `at-least-once`: for events; the effects
    come first, then the checkpoint."""
    envelope: Envelope
    """`upsert`: new rows and deletions by key. `diff`: rows with their multiplicity."""
    netted: bool = False
    """Whether the sink wants only the last change of each key in a batch (upsert envelope)."""
    config: dict[str, Any] = field(default_factory=lambda: dict(NO_SETTINGS))
    """JSON Schema of the settings. The host checks them. Without a schema, there are no
    settings."""


@dataclass(frozen=True)
class Column:
    name: str
    type: str
    """One of `boolean`, `int16`, `int32`, `int64`, `uint16`, `uint32`, `uint64`, `float32`,
    `float64`, `numeric`, `text`, `bytes`, `uuid`, `json`, `date`, `time`, `timestamp`,
    `timestamp-tz`, `interval`, `mz-timestamp` and `other`."""
    nullable: bool = True
    scale: int | None = None
    """The scale of a `numeric`, if its type has a fixed one."""
    sql_type: str | None = None
    """The SQL type, for `other`: arrays, lists, maps, ranges and so on."""
    value_type: ValueType | None = field(default=None, hash=False)
    """The type with those of its elements. None unless the sink gets typed values."""


@dataclass(frozen=True)
class View:
    """One subscribed object."""

    name: str
    columns: tuple[Column, ...]
    key: tuple[str, ...] = ()
    """Names of the key columns; empty when there is no key."""


@dataclass(frozen=True)
class Context:
    """The arguments of `open`."""

    sink_id: str
    """The name under which this deployment's checkpoint is stored in the target."""
    config: dict[str, Any]
    """The sink's own settings. They are valid for the schema that `describe` returns."""
    views: tuple[View, ...]


@dataclass(frozen=True)
class Page:
    """Stored rows of one view, for read-back."""

    rows: str | Sequence[Mapping[str, Any]]
    """Objects as in `Change.json_row`, or a JSON array of them."""
    next: bytes | str | None = None
    """The `after` of the next call, which gets it with the same type; None after the last page."""


class Sink(Protocol):
    """Writes batches into a target and keeps a checkpoint there. It is created without
    arguments."""

    def describe(self) -> Description:
        """Describes the sink. Called when the sink is loaded, without a host."""
        ...

    def open(self, context: Context) -> str | None:
        """Prepares the target and returns the stored checkpoint, if any. Called again after a
        failure."""
        ...

    def checkpoint(self) -> str | None:
        """Reads the checkpoint back from the target. It must see the latest commit."""
        ...

    def write(self, batch: Batch, expected: str | None, next: str) -> None:
        """Writes the batch and replaces the checkpoint `expected` (None: there is none) by `next`.
        Raises `Conflict` when another checkpoint is stored. A batch may have no rows."""
        ...

    # A sink may also have `close(self) -> None`. It is called once when the sink is stopped
    # normally.


class ReadBack(Protocol):
    """A sink whose target `verify` and `test` can read. Its world exports `read-back`."""

    def rows(self, view: View, after: Any, limit: int) -> Page:
        """Returns at most `limit` stored rows, in any order. Together, the pages must have every
        row that was there throughout. `after` is None at first, and then the last `Page.next`."""
        ...


class Maintenance(Protocol):
    """A sink with housekeeping. Its world exports `maintenance`."""

    def maintain(self, committed: int) -> None:
        """Does a bounded amount of work, minutes apart. `committed` is the committed frontier."""
        ...


class Retirement(Protocol):
    """A sink that `retire` can remove from its target. Its world exports `retirement`."""

    def belongings(self) -> Sequence[str]:
        """Names what the sink has in the target, such as `table orders`, without the checkpoint."""
        ...

    def retire(self, expected: str, keep_data: bool) -> None:
        """Removes these things unless `keep_data`, and then the checkpoint `expected`. Called again
        after a failure."""
        ...
