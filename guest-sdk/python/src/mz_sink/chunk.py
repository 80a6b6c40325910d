"""Splits the JSON of one pull into rows.

The interpreter is slow in WebAssembly, so each step handles all rows of a chunk in one call of a
built-in function, and JSON is parsed only for sinks that read values.
"""

from __future__ import annotations

import json
import re
from bisect import bisect_right
from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate
from typing import Any

from mz_sink import exact_json, typed
from mz_sink.errors import Permanent
from mz_sink.keys import key_text
from mz_sink.sink import View
from mz_sink.values import FLOATS, READERS, text_of

# What precedes a row's values. In the text form, it cannot occur within them: quotes are escaped in
# strings, and no value is an object.
HEAD = re.compile(
    r'\{"i":"?(\d++)"?,"view":(\d++),"ts":"?(\d++)"?,"ord":(\d++),"op":"\w++","n":"?(\d++)"?,'
    r'(?:"key":(\[.*?\]),)?"row":\{'
)
# A cheaper match for the same, from the end of the previous row. The first `p` is that of "op".
SEPARATOR = r'\},\{"i":[^p]*+p":"(put|delete)[^{]*+'
# Typed values can contain both, so each row begins a line.
TYPED_HEAD = re.compile(r"\n" + HEAD.pattern)
TYPED_SEPARATOR = r'\},\n\{"i":[^p]*+p":"(put|delete).*?,"row":'

STRING = r'"[^"\\]*+(?:\\.[^"\\]*+)*+"'
VALUE = rf"(?:{STRING}|[^,]++)"
INTEGER_KEY = r'"?(-?[0-9]++)"?'
# `key_text` spells some control characters differently from the host, so `\u` does not match.
STRING_KEY = r'"([^"\\]*+(?:\\[^u][^"\\]*+)*+)"'
INTEGERS = ("int16", "int32", "int64", "uint16", "uint32", "uint64", "mz-timestamp")


class Layout:
    """What is the same for all rows of a view."""

    def __init__(self, view: View, is_snapshot: bool, is_resync: bool = False) -> None:
        self.view = view
        self.is_snapshot = is_snapshot
        self.is_resync = is_resync
        types = {column.name: column.type for column in view.columns}
        self.key = [(name, types[name]) for name in view.key]
        self.is_typed = any(column.value_type for column in view.columns)
        readers = (
            typed.reader(column.value_type) if column.value_type else READERS.get(column.type)
            for column in view.columns
        )
        self.readers = [(column.name, read) for column, read in zip(view.columns, readers) if read]
        self.converters: dict[str, typed.Reader] = {}
        """Turn the values of `readers` into the types that the sink has declared."""

    @cached_property
    def separator(self) -> tuple[re.Pattern[str], list[int]]:
        """A pattern that splits rows and captures their ops and keys, and the groups of the key in
        its order. There are none if the JSON of a key column differs from its text form."""
        separator = TYPED_SEPARATOR if self.is_typed else SEPARATOR
        if not self.key or any(kind in ("boolean", *FLOATS) for _, kind in self.key):
            return re.compile(separator), []
        names = [column.name for column in self.view.columns]
        positions = [names.index(name) for name in self.view.key]
        fields = []
        for position, column in enumerate(self.view.columns[: max(positions) + 1]):
            if typed.differs_from_text(column.value_type):
                return re.compile(separator), []
            if position not in positions:
                value = VALUE
            else:
                value = INTEGER_KEY if column.type in INTEGERS else STRING_KEY
            fields.append(f"{re.escape(json.dumps(column.name, ensure_ascii=False))}:{value}")
        captured = sorted(set(positions))
        groups = [captured.index(position) + 2 for position in positions]
        return re.compile(separator + r"(?=\{" + ",".join(fields) + "|)"), groups


class Chunk:
    """The rows of one pull, which are all of one view."""

    def __init__(self, text: str, sink_id: str, layouts: list[Layout]) -> None:
        first = HEAD.match(text, 1)
        if not first or not text.endswith("}}]"):
            raise Permanent(
                "malformed-rows", "the host sent rows in a format that this SDK does not support"
            )
        self._text = text
        self.sink_id = sink_id
        self.layout = layouts[int(first[2])]
        pattern, key_groups = self.layout.separator
        # Each row yields its groups, and then its values.
        start = "},\n" if self.layout.is_typed else "},"
        parts, stride = pattern.split(start + text[1:-2]), pattern.groups + 1
        self.ops: list[str] = parts[1::stride]
        self.texts: list[str] = parts[stride::stride]
        """Each row's values as a JSON object."""
        self._key_columns = [parts[group::stride] for group in key_groups]

    @cached_property
    def values(self) -> list[dict[str, Any]]:
        return exact_json.loads(f"[{','.join(self.texts)}]")

    @cached_property
    def heads(self) -> list[tuple[str, ...]]:
        """Each row's position, view, time, ordinal and count, and its key if the host sends one."""
        if self.layout.is_typed:
            return TYPED_HEAD.findall("\n" + self._text[1:])
        return HEAD.findall(self._text)

    def key(self, index: int) -> list[str | None]:
        if self.layout.is_typed and (key := self.heads[index][5]):
            return json.loads(key)
        row = self.values[index]
        return [text_of(row[name], column_type) for name, column_type in self.layout.key]

    @cached_property
    def key_texts(self) -> list[str]:
        columns = self._key_columns
        # A NULL or a control character in any key sends the whole chunk down the general path.
        if not columns or any(None in column for column in columns):
            return [key_text(self.key(index)) for index in range(len(self.texts))]
        keys = columns[0] if len(columns) == 1 else map('","'.join, zip(*columns))
        return [f'["{key}"]' for key in keys]

    def pieces(self, max_bytes: int) -> Iterator[slice]:
        """Ranges of rows whose JSON has at most `max_bytes`, or that are a single row. The host
        estimates sizes from the average row, so a chunk can exceed the requested size."""
        sizes = map(len, self.texts if self._text.isascii() else map(str.encode, self.texts))
        offsets = list(accumulate(sizes, initial=0))
        start = 0
        while start < len(self.texts):
            end = max(bisect_right(offsets, offsets[start] + max_bytes) - 1, start + 1)
            yield slice(start, end)
            start = end
