"""Calls a sink as the host does, for tests without a host."""

from __future__ import annotations

import json
import math
import os
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from types import EllipsisType
from typing import Any

from mz_sink import host
from mz_sink.calls import Calls
from mz_sink.fake_postgres import FakePostgres as FakePostgres
from mz_sink.fake_postgres import Sent as Sent
from mz_sink.fake_postgres import connection_lost as connection_lost
from mz_sink.fake_redis import FakeRedis as FakeRedis
from mz_sink.fake_redis import redis_failure as redis_failure
from mz_sink.sink import Column, Context, Sink, ValueType, View
from mz_sink.typed import differs_from_text
from mz_sink.values import FLOATS, float_text

INTEGERS = ("int16", "int32", "int64", "uint16", "uint32", "uint64", "mz-timestamp")
EXACT = 2**53
METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
OF_THE_HOST = re.compile(
    "host|content-length|transfer-encoding|connection|keep-alive|upgrade|te|trailer|expect|proxy-.*",
    re.IGNORECASE,
)


def view(
    name: str, columns: Mapping[str, ValueType], key: Sequence[str] = (), *, typed: bool = False
) -> View:
    """Makes a view from the types of its columns: `view("items", {"id": "int64"}, key=["id"])`.
    With `typed`, the sink gets typed values, and a type can be `{"array": "text"}`."""
    made = (
        Column(
            column,
            kind if isinstance(kind, str) else "other",
            column not in key,
            value_type=kind if typed else None,
        )
        for column, kind in columns.items()
    )
    return View(name, tuple(made), tuple(key))


@dataclass(frozen=True)
class TestChange:
    op: str
    row: Mapping[str, Any]
    view: str | None = None
    time: int | None = None
    count: int = 1
    key: Sequence[str | None] | None = None

    __test__ = False


def put(row: Mapping[str, Any], **about: Any) -> TestChange:
    """A new or changed row. Values are as in `Change.row`, or text in Materialize's form. `about`
    can contain `view` (the default is the first one), `time` and `count`. For a typed view, values
    are as in `Change.json_row`, and `key` is the text form of a key that differs from it."""
    return TestChange("put", row, **about)


def remove(row: Mapping[str, Any], **about: Any) -> TestChange:
    """A deletion; `row` contains the key."""
    return TestChange("delete", row, **about)


class OpenSink:
    """A sink, opened as the host does it."""

    def __init__(
        self,
        sink: type[Sink],
        views: Sequence[View],
        config: Mapping[str, Any] | None = None,
        sink_id: str = "test",
    ) -> None:
        self._context = Context(sink_id, dict(config or {}), tuple(views))
        self._calls = Calls(sink)
        self._time = 1_700_000_000_000
        self._generation = 1
        self._has_written = False
        self.committed = self._calls.open(self._context)
        """The checkpoint that the sink has committed, as far as the host knows."""

    def write(
        self,
        changes: Sequence[TestChange] = (),
        *,
        snapshot_of: Sequence[str] = (),
        resync_of: Sequence[str] = (),
        expected: str | EllipsisType | None = ...,
        next: str | None = None,
    ) -> list[Rejected]:
        """Writes one batch and returns the rejected rows. Raises the `SinkError` that the host
        would get. The default of `expected` is the committed checkpoint."""
        lower, self._time = self._time, self._time + 1000
        batch = MemoryBatch(changes, self._context.views, lower, self._time, snapshot_of, resync_of)
        # The host raises the generation before every snapshot but the first.
        self._generation += bool(snapshot_of and self._has_written)
        batch.generation, self._has_written = self._generation, True
        next = next or f"checkpoint {self._time}"
        found = self.committed if isinstance(expected, EllipsisType) else expected
        self._calls.write(batch, found, next)
        self.committed = next
        return batch.rejected

    def reopen(self) -> str | None:
        """Calls `open` again, as the host does after a failure."""
        return self._calls.open(self._context)

    def checkpoint(self) -> str | None:
        return self._calls.checkpoint()

    def rows(self, view: str | None = None, limit: int = 1000) -> list[dict[str, Any]]:
        """Reads all pages of a view back. The default is the first view."""
        names = [each.name for each in self._context.views]
        index = 0 if view is None else names.index(view)
        rows: list[dict[str, Any]] = []
        after = None
        while True:
            page, after = self._calls.rows(index, after, limit)
            rows += json.loads(page)
            if after is None:
                return rows

    def maintain(self) -> None:
        self._calls.maintain(self._time)

    def belongings(self) -> list[str]:
        return self._calls.belongings()

    def retire(self, *, keep_data: bool = False) -> None:
        self._calls.retire(self.committed or "", keep_data)
        self.committed = None

    def close(self) -> None:
        self._calls.close()


@dataclass(frozen=True)
class Rejected:
    row: int
    category: str
    message: str


class MemoryBatch:
    """Rows in memory, written exactly as the host writes them."""

    def __init__(
        self,
        changes: Sequence[TestChange],
        views: Sequence[View],
        lower: int,
        upper: int,
        snapshot_of: Sequence[str],
        resync_of: Sequence[str] = (),
    ) -> None:
        names = [each.name for each in views]
        self.lower, self.upper = lower, upper
        self.committed: int | None = lower
        self.generation = self.epoch = 1
        self.rows = len(changes)
        self.snapshot_of = [names.index(name) for name in snapshot_of]
        self.resync_of = [names.index(name) for name in resync_of]
        self.rejected: list[Rejected] = []
        self._next = 0
        self._is_typed = [any(column.value_type for column in each.columns) for each in views]
        self._texts: list[tuple[int, str]] = []
        ordinals: dict[tuple[int, int], int] = {}
        for position, change in enumerate(changes):
            index = 0 if change.view is None else names.index(change.view)
            at = upper - 1 if change.time is None else change.time
            ordinal = ordinals.get((index, at), 0)
            ordinals[index, at] = ordinal + 1
            values = ",".join(
                f"{host_string(column.name)}:{_column_token(change.row.get(column.name), column)}"
                for column in views[index].columns
            )
            head = f'"i":{position},"view":{index},"ts":{_integer(at)},"ord":{ordinal}'
            count = _integer(change.count)
            key = "" if change.key is None else f'"key":{json.dumps(list(change.key))},'
            text = f'{{{head},"op":"{change.op}","n":{count},{key}"row":{{{values}}}}}'
            self._texts.append((index, text))

    def next_json(self, max_bytes: int) -> str | None:
        taken: list[str] = []
        size = 0
        for index, text in self._texts[self._next :]:
            size += len(text)
            if taken and (size > max_bytes or index != self._texts[self._next][0]):
                break
            taken.append(text)
        if not taken:
            return None
        separator = ",\n" if self._is_typed[self._texts[self._next][0]] else ","
        self._next += len(taken)
        return f"[{separator.join(taken)}]"

    def origin(self, view: int) -> str | None:
        return f"origin-{view}"

    def acknowledge(self, first_row: int, rows: int) -> None:
        pass

    def is_resync(self, view: int) -> bool:
        return view in self.resync_of

    def rewind(self) -> None:
        self._next = 0

    def reject(self, row: int, category: str, message: str) -> None:
        self.rejected.append(Rejected(row, category, message))


def _column_token(value: Any, column: Column) -> str:
    if differs_from_text(column.value_type):
        return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    return token(value, column.type)


def token(value: Any, column_type: str) -> str:
    """Writes a value as the host would write it in JSON."""
    if value is None:
        return "null"
    if column_type in INTEGERS:
        return _integer(value)
    if column_type == "boolean" and isinstance(value, bool):
        return "true" if value else "false"
    if column_type in FLOATS and isinstance(value, float):
        text = float_text(value, is_real=column_type == "float32")
        if text == "-0":
            return "-0.0"
        return text if math.isfinite(value) else f'"{text}"'
    if column_type == "numeric" and isinstance(value, Decimal):
        return f'"{value:f}"'
    if not isinstance(value, str) or column_type in ("boolean", *FLOATS):
        raise TypeError(
            f"a column has the type {column_type}, but its value in this test is a "
            f"{type(value).__name__}"
        )
    return host_string(value)


def _integer(value: Any) -> str:
    number = int(value)
    return f'"{number}"' if abs(number) > EXACT else str(number)


def host_string(text: str) -> str:
    """The host does not use the short escapes for backspace and form feed."""
    forms = {"\\b": "\\u0008", "\\f": "\\u000c"}
    quoted = json.dumps(text, ensure_ascii=False)
    return re.sub(r"\\.", lambda escape: forms.get(escape[0], escape[0]), quoted)


@dataclass(frozen=True)
class Request:
    method: str
    url: str
    headers: dict[str, str]
    """The headers, with names in lower case."""
    content: bytes

    @property
    def text(self) -> str:
        return self.content.decode()

    def json(self) -> Any:
        return json.loads(self.content)


@dataclass(frozen=True)
class Reply:
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Any = ""
    """Text or bytes. Anything else is sent as JSON."""


def not_sent(text: str = "connection refused") -> Exception:
    """A handler raises this when the request did not arrive."""
    return host.Refused("not-sent", text)


def maybe_sent(text: str = "connection reset") -> Exception:
    """A handler raises this when the answer was lost."""
    return host.Refused("maybe-sent", text)


class FakeHttp:
    """Answers all requests from now on, and records them in `requests`."""

    def __init__(self, handler: Callable[[Request], Reply]) -> None:
        self.requests: list[Request] = []
        self._handler = handler
        host.present["http"] = self

    def start(
        self,
        method: str,
        url: str,
        headers: list[tuple[str, str]],
        body: bytes,
        timeout_ms: int | None,
    ) -> _Exchange:
        if method not in METHODS:
            raise host.Refused("invalid", f"the method must be one of {', '.join(METHODS)}")
        if not re.match("https?://[^/]", url):
            raise host.Refused("invalid", "the URL is not valid")
        for name, _ in headers:
            if OF_THE_HOST.fullmatch(name):
                raise host.Refused("invalid", f"the header {name} is set by the host")
        sent = Request(method, url, {name.lower(): value for name, value in headers}, body)
        self.requests.append(sent)
        try:
            return _Exchange(self._handler(sent), None)
        except host.Refused as refused:
            return _Exchange(None, refused)


class _Exchange:
    def __init__(self, reply: Reply | None, refused: host.Refused | None) -> None:
        self._reply = reply
        self._refused = refused

    def wait(self) -> tuple[int, list[tuple[str, str]], bytes]:
        if self._refused:
            raise self._refused
        assert self._reply
        body = self._reply.body
        if not isinstance(body, str | bytes):
            body = json.dumps(body)
        content = body.encode() if isinstance(body, str) else body
        return self._reply.status, list(self._reply.headers.items()), content


class _Log:
    def __init__(self) -> None:
        self.lines: list[tuple[str, str, dict[str, str]]] = []

    def emit(self, level: str, message: str, fields: list[tuple[str, str]]) -> None:
        self.lines.append((level, message, dict(fields)))


class _Clock:
    def __init__(self) -> None:
        self.pauses: list[int] = []

    @staticmethod
    def now() -> int:
        return time.time_ns() // 1_000_000

    @staticmethod
    def monotonic() -> int:
        return time.monotonic_ns()

    def sleep(self, milliseconds: int) -> None:
        """A test does not wait."""
        self.pauses.append(milliseconds)


class _Random:
    @staticmethod
    def bytes(length: int) -> bytes:
        return os.urandom(length)


def _no_network(request: Request) -> Reply:
    raise AssertionError("this test has no network: create a FakeHttp first")


log = _Log()
host.present.update(log=log, clock=_Clock(), random=_Random())
FakeHttp(_no_network)
