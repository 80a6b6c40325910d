"""A change with its previous row, for sinks that declare `mz:previous-rows`."""

import json
from typing import Any, Literal, NamedTuple

from mz_sink import exact_json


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
        row = exact_json.loads(row_json)
        if "mz_kind" not in row:
            raise ValueError("this row has no previous row: set `previous_rows = True` in the sink")
        kind = row.pop("mz_kind")
        # They are nested in the typed form, and strings of JSON in the text form.
        before, changed = (
            json.loads(value) if isinstance(value, str) else value
            for value in (row.pop("mz_before"), row.pop("mz_changed"))
        )
        return cls(kind, before, None if is_delete else row, changed)
