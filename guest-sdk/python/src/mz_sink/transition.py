"""A change with its previous row, for sinks that declare `mz:previous-rows`."""

import json
from typing import Any, Literal, NamedTuple


class Transition(NamedTuple):
    """The rows before and after a change. Their values are those of `Change.json`."""

    kind: Literal["insert", "update", "delete", "snapshot", "unknown"]
    """What happened. Nothing is known about what preceded the last two kinds."""
    before: dict[str, Any] | None
    """The previous row of an update or a delete."""
    after: dict[str, Any] | None
    """The new row; `None` for a delete."""
    changed: list[str] | None
    """The names of the columns that an update has changed."""

    @classmethod
    def parse(cls, row_json: str, *, is_delete: bool) -> "Transition":
        """Splits a row into the view's own columns and those that the host has appended."""
        row = json.loads(row_json)
        if "mz_kind" not in row:
            raise ValueError("this row has no previous row: set `previous_rows = True` in the sink")
        kind = row.pop("mz_kind")
        before = json.loads(row.pop("mz_before") or "null")
        changed = json.loads(row.pop("mz_changed") or "null")
        return cls(kind, before, None if is_delete else row, changed)
