"""Connects the component's imports to the functions that the SDK calls."""

from __future__ import annotations

import importlib
import re
from collections.abc import Callable, Iterator
from typing import Any, Self, TypeVar

from componentize_py_types import Err

from mz_sink import host
from mz_sink.errors import Permanent, Retryable
from mz_sink.host import ErrorReply, Refusal, Refused

T = TypeVar("T")


def connect(capabilities: tuple[str, ...]) -> None:
    """Gives the SDK the interfaces that the component's world imports."""
    for name in capabilities:
        interface = importlib.import_module(f"wit_world.imports.{name}")
        adapters = {"http": _Http, "log": _Log, "postgres": _Postgres, "redis": _Redis}
        host.present[name] = adapters.get(name, lambda found: found)(interface)


class HostBatch:
    """The contract's batch."""

    def __init__(self, batch: Any) -> None:
        self._batch = batch
        info = batch.info()
        self.lower: int = info.lower
        self.upper: int = info.upper
        self.committed: int | None = info.committed
        self.generation: int = info.generation
        self.epoch: int = info.epoch
        self.rows: int = info.rows
        self.snapshot_of: list[int] = info.snapshot_of

    def next_json(self, max_bytes: int) -> str | None:
        return self._pulled(lambda: self._batch.next_json(max_bytes))

    def origin(self, view: int) -> str | None:
        return self._batch.origin(view)

    def is_resync(self, view: int) -> bool:
        return self._batch.is_resync(view)

    def acknowledge(self, first_row: int, rows: int) -> None:
        self._batch.acknowledge(first_row, rows)

    def rewind(self) -> None:
        self._batch.rewind()

    def reject(self, row: int, category: str, message: str) -> None:
        self._pulled(lambda: self._batch.reject(row, category, message))

    @staticmethod
    def _pulled(ask: Callable[[], T]) -> T:
        try:
            return _asked(ask)
        except Refused as refused:
            if refused.tag == "source-lost":
                raise Retryable("source-lost", refused.text) from None
            raise Permanent("batch-limit", refused.text) from None


class _Http:
    def __init__(self, interface: Any) -> None:
        self._interface = interface

    def start(
        self,
        method: str,
        url: str,
        headers: list[tuple[str, str]],
        body: bytes,
        timeout_ms: int | None,
    ) -> _Exchange:
        request = self._interface.Request(method, url, headers, b"", timeout_ms)
        try:
            # The runtime never frees bytes that it passes to the host, so it would run out of
            # memory.
            text = body.decode()
        except UnicodeDecodeError:
            request.body = body
            return _Exchange(_asked(lambda: self._interface.start(request)))
        return _Exchange(_asked(lambda: self._interface.start_text(request, text)))


class _Exchange:
    def __init__(self, exchange: Any) -> None:
        self._exchange = exchange

    def wait(self) -> tuple[int, list[tuple[str, str]], bytes]:
        with self._exchange:
            response = _asked(self._exchange.wait)
        return response.status, response.headers, response.body


class _Postgres:
    def __init__(self, interface: Any) -> None:
        self._interface = interface

    def run(self, connection: str, statement: Any) -> Any:
        wire = self.statement(*statement)
        return self.outcome(_answered(lambda: self._interface.run(connection, wire)))

    def begin(self, connection: str) -> _Transaction:
        return _Transaction(self, _answered(lambda: self._interface.begin(connection)))

    def statement(self, sql: str, params: list[Any]) -> Any:
        return self._interface.Statement(sql, [self._value(param) for param in params])

    @staticmethod
    def outcome(outcome: Any) -> Any:
        # Only the case for null has no value.
        rows = [[getattr(value, "value", None) for value in row] for row in outcome.rows]
        return outcome.affected, rows

    def _value(self, param: Any) -> Any:
        if param is None:
            return self._interface.Value_Null()
        names = {bool: "Boolean", int: "Int", float: "Float"}
        return getattr(self._interface, f"Value_{names.get(type(param), 'Text')}")(param)


class _Transaction:
    """Rolls back at the end of a `with` block, if it is not committed."""

    def __init__(self, postgres: _Postgres, transaction: Any) -> None:
        self._postgres = postgres
        self._transaction = transaction

    def run(self, statements: list[Any]) -> list[Any]:
        wire = [self._postgres.statement(*statement) for statement in statements]
        outcomes = _answered(lambda: self._transaction.run(wire))
        return [self._postgres.outcome(outcome) for outcome in outcomes]

    def copy_in(self, sql: str) -> _Copy:
        return _Copy(_answered(lambda: self._transaction.copy_in(sql)))

    def commit(self) -> None:
        _answered(self._transaction.commit)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self._transaction.__exit__(*raised)


class _Copy:
    def __init__(self, copy: Any) -> None:
        self._copy = copy

    def write(self, text: str) -> None:
        # The runtime never frees bytes that it passes to the host.
        _answered(lambda: self._copy.write_text(text))

    def finish(self) -> int:
        return _answered(self._copy.finish)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self._copy.__exit__(*raised)


class _Redis:
    def __init__(self, interface: Any) -> None:
        self._interface = interface
        self.declare_acl = interface.declare_acl

    def pipeline(self, connection: str, commands: list[list[bytes]]) -> list[Any]:
        return self._send(self._interface.pipeline, connection, commands)

    def transaction(self, connection: str, commands: list[list[bytes]]) -> list[Any]:
        return self._send(self._interface.transaction, connection, commands)

    def is_cluster(self, connection: str) -> bool:
        return _asked(lambda: self._interface.is_cluster(connection))

    def _send(self, call: Any, connection: str, commands: list[list[bytes]]) -> list[Any]:
        wire = [[self._argument(argument) for argument in command] for command in commands]
        values = iter(_asked(lambda: call(connection, wire)))
        return [self._reply(values) for _ in commands]

    def _argument(self, argument: bytes) -> Any:
        try:
            # The runtime never frees bytes that it passes to the host.
            return self._interface.Argument_Text(argument.decode())
        except UnicodeDecodeError:
            return self._interface.Argument_Bytes(argument)

    def _reply(self, values: Iterator[Any]) -> Any:
        """Takes one reply from values in prefix order."""
        value = next(values)
        if isinstance(value, self._interface.Value_Array):
            return [self._reply(values) for _ in range(value.value)]
        if isinstance(value, self._interface.Value_Error):
            return ErrorReply(value.value)
        # Only the case for nil has no value.
        return getattr(value, "value", None)


class _Log:
    def __init__(self, interface: Any) -> None:
        self._interface = interface

    def emit(self, level: str, message: str, fields: list[tuple[str, str]]) -> None:
        self._interface.emit(getattr(self._interface.Level, level.upper()), message, fields)


def _asked(ask: Callable[[], T]) -> T:
    """Converts a refusal of the host to its name: `HttpError_NotSent` is `not-sent`."""
    try:
        return ask()
    except Err as error:
        words = re.findall("[A-Z][a-z0-9]*", type(error.value).__name__.partition("_")[2])
        raise Refused("-".join(words).lower(), error.value.value) from None


def _answered(ask: Callable[[], T]) -> T:
    """The same for PostgreSQL, whose refusals are more than a text."""
    try:
        return _asked(ask)
    except Refused as refused:
        found: Any = refused.text
        if refused.tag != "refused":
            raise
        about = (found.table, found.column, found.constraint)
        raise Refusal(found.code, found.message, *about) from None
