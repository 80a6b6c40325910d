"""PostgreSQL, over connections that the operator has named in the configuration.

    with postgres.transaction("main") as transaction:
        transaction.run("INSERT INTO items VALUES ($1, $2)", [1, "one"])

Errors are `SinkError`s. When the server refuses a statement, the code is `sqlstate-...`, and the
`__cause__` a `Refusal`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date, time
from decimal import Decimal
from functools import partial
from typing import Any, TypeVar
from uuid import UUID

from mz_sink import host
from mz_sink.batch import Batch
from mz_sink.errors import Conflict, Permanent, Retryable, SinkError, Unknown
from mz_sink.host import Refusal as Refusal

host.need("postgres")

T = TypeVar("T")

Param = None | bool | int | float | str | bytes | Decimal | date | time | UUID
"""A parameter of a statement. PostgreSQL reads it as the type that the statement needs there, so a
text fits every type: `{1,2}` for an array. Where the statement needs no certain type, add one:
`$1::bytea`."""

Value = None | bool | int | float | str | bytes
"""A value of a result. Cast columns of other types than boolean, integers, floats, text, json and
bytea to text."""

Statement = tuple[str, Sequence[Param]]
"""SQL and its parameters. `$1` stands for the first one."""

TOGETHER = 1 << 20
"""About how many characters are sent together, when there are many statements."""
NAME = 63
"""The maximum length of a name in PostgreSQL, in bytes."""
INTEGERS = range(-(2**63), 2**63)

ERRORS: dict[str, Callable[[str], SinkError]] = {
    "denied": lambda text: Permanent("postgres-denied", text),
    "lost": lambda text: Retryable("connection-lost", text),
    "outcome-unknown": lambda text: Unknown("outcome-unknown", text),
    "limit": lambda text: Retryable("postgres-limit", text),
    "invalid": lambda text: Permanent("invalid-statement", text),
}
"""The sink error for each error of the host, if data and checkpoint commit together."""

MAY_PASS = ("08", "40", "53", "57", "55P03", "25006")
"""How the SQLSTATEs begin after which the same statement may succeed later: after a deadlock or a
serialization failure, when the server is busy, full, restarting or a standby, or when a lock was not
free in time."""

COLUMNS = (
    "sink_id text PRIMARY KEY, checkpoint text NOT NULL, frontier numeric(20), "
    "committed_at timestamptz NOT NULL DEFAULT now()"
)
"""The same as those of the PostgreSQL sink in Rust, so that both can share a table."""
UNDEFINED_TABLE = "42P01"
DIVISION_BY_ZERO = "22012"


@dataclass(frozen=True)
class Outcome:
    """What a statement has done."""

    affected: int
    """Rows that were inserted, updated, deleted or selected."""
    rows: list[list[Value]]
    """The rows that it returned."""


def run(connection: str, sql: str, params: Sequence[Param] = ()) -> Outcome:
    """Runs one statement outside of a transaction."""
    statement = _statement(sql, params)
    return Outcome(*_asked(lambda: host.get("postgres").run(connection, statement)))


@contextmanager
def transaction(connection: str) -> Iterator[Transaction]:
    """A transaction that is committed at the end of the `with` block, and rolled back when an
    exception leaves it."""
    with _transaction(connection, []) as begun:
        yield begun


def identifier(*names: str) -> str:
    """Quotes a name for SQL; with several, `"schema"."table"`."""
    for name in names:
        if len(name.encode()) > NAME:
            raise Permanent(
                "long-name",
                f"PostgreSQL would truncate the name {name}: use one of at most {NAME} bytes",
            )
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)


class Transaction:
    """A transaction. After a refusal, only `ROLLBACK TO` a savepoint can go on with it."""

    def __init__(self, begun: Any, first: list[Statement]) -> None:
        self._host = begun
        self._first = [_statement(*statement) for statement in first]

    def run(self, sql: str, params: Sequence[Param] = ()) -> Outcome:
        """Runs one statement."""
        return self.run_all([(sql, params)])[0]

    def run_all(self, statements: Iterable[Statement]) -> list[Outcome]:
        """Runs statements one after another. They are sent together, so that they take one round
        trip for each MiB. A generator may make them on the way."""
        outcomes: list[Outcome] = []
        together: list[Any] = []
        size = 0
        for sql, params in statements:
            together.append(_statement(sql, params))
            size += len(sql) + sum(len(p) for p in params if isinstance(p, str | bytes))
            if size >= TOGETHER:
                outcomes += self._send(together)
                together, size = [], 0
        return outcomes + self._send(together)

    def copy_in(self, sql: str, pieces: str | Iterable[str]) -> int:
        """Runs a `COPY ... FROM STDIN` with this data, whose pieces may end anywhere. Returns the
        number of rows."""
        self.run_all([])
        with _asked(lambda: self._host.copy_in(sql)) as copy:
            for piece in [pieces] if isinstance(pieces, str) else pieces:
                if not isinstance(piece, str):
                    raise TypeError(
                        f"the data of a COPY must be a str, not a {type(piece).__name__}"
                    )
                _asked(partial(copy.write, piece))
            return _asked(copy.finish)

    def _send(self, statements: list[Any]) -> list[Outcome]:
        first, self._first = self._first, []
        together = [*first, *statements]
        outcomes = _asked(lambda: self._host.run(together)) if together else []
        return [Outcome(*outcome) for outcome in outcomes[len(first) :]]


class CheckpointTable:
    """A table with one row for each sink: its checkpoint, the `frontier` in Materialize's time up to
    which its data is there, and `committed_at`. It is in the database that has the data, so that
    both commit together: each batch is there exactly once, whatever breaks."""

    def __init__(
        self,
        connection: str,
        sink_id: str,
        *,
        schema: str | None = None,
        table: str = "mz_wasm_sink",
    ) -> None:
        """Without a schema, it is the first one on the search path."""
        self._connection = connection
        self._sink_id = sink_id
        self._table = identifier(table) if schema is None else identifier(schema, table)

    def open(self) -> str | None:
        """Creates the table if it is missing, and returns the stored checkpoint."""
        try:
            return self.read()
        except SinkError as error:
            if getattr(error.__cause__, "code", None) != UNDEFINED_TABLE:
                raise
        try:
            run(self._connection, f"CREATE TABLE IF NOT EXISTS {self._table} ({COLUMNS})")
        except SinkError as error:
            # If another sink creates it at the same time, PostgreSQL refuses one of them.
            try:
                return self.read()
            except SinkError:
                raise error from error.__cause__
        return None

    def read(self) -> str | None:
        """Returns the stored checkpoint."""
        sql = f"SELECT checkpoint FROM {self._table} WHERE sink_id = $1"
        rows = run(self._connection, sql, [self._sink_id]).rows
        return str(rows[0][0]) if rows else None

    @contextmanager
    def transaction(self, batch: Batch, expected: str | None, next: str) -> Iterator[Transaction]:
        """A transaction that replaces the checkpoint. Raises `Conflict` if the stored one is not the
        expected one. The rest is as for `postgres.transaction`. This takes no round trip of its
        own."""
        replace = self._replace(batch, expected, next)
        try:
            with _transaction(self._connection, [replace]) as begun:
                yield begun
        except SinkError as error:
            is_zero = getattr(error.__cause__, "code", None) == DIVISION_BY_ZERO
            if is_zero and (found := self.read()) != expected:
                raise Conflict(found) from None
            raise

    def _replace(self, batch: Batch, expected: str | None, next: str) -> Statement:
        """Fails if another checkpoint is stored: then no row is replaced, and 1 cannot be divided by
        0. So the statements behind it need not wait for its answer. A worker that writes at the same
        time holds the lock of the row, and this waits for its end."""
        # The host may store a checkpoint before there is any data.
        has_data = batch.committed is not None or batch.upper > batch.lower
        params = [self._sink_id, next, batch.upper if has_data else None]
        change = (
            f"INSERT INTO {self._table} (sink_id, checkpoint, frontier) VALUES ($1, $2, $3) "
            "ON CONFLICT (sink_id) DO NOTHING"
        )
        if expected is not None:
            change = (
                f"UPDATE {self._table} SET checkpoint = $2, frontier = $3, committed_at = now() "
                "WHERE sink_id = $1 AND checkpoint = $4"
            )
            params.append(expected)
        sql = f"WITH replaced AS ({change} RETURNING 1) SELECT 1 / count(*) FROM replaced"
        return sql, params


@contextmanager
def _transaction(connection: str, first: list[Statement]) -> Iterator[Transaction]:
    """`first` are statements that are sent together with the first ones of the `with` block."""
    with _asked(lambda: host.get("postgres").begin(connection)) as begun:
        transaction = Transaction(begun, first)
        yield transaction
        transaction.run_all([])
        _asked(begun.commit)


def _statement(sql: str, params: Sequence[Param]) -> tuple[str, list[Value]]:
    # The runtime ends the component without a word when it is given another type.
    if not isinstance(sql, str):
        raise TypeError(f"a statement must be a str, not a {type(sql).__name__}")
    return sql, [_value(param, index) for index, param in enumerate(params)]


def _value(param: object, index: int) -> Value:
    if param is None or isinstance(param, bool | float | str):
        return param
    if isinstance(param, int):
        return int(param) if param in INTEGERS else str(param)
    if isinstance(param, bytes):
        # The runtime never frees bytes that it passes to the host.
        return f"\\x{param.hex()}"
    if isinstance(param, Decimal | date | time | UUID):
        return str(param)
    raise TypeError(
        f"the parameter ${index + 1} must not be a {type(param).__name__}: use a str that PostgreSQL "
        "can read"
    )


def _asked(ask: Callable[[], T]) -> T:
    try:
        return ask()
    except Refusal as refusal:
        kind = Retryable if refusal.code.startswith(MAY_PASS) else Permanent
        raise kind(f"sqlstate-{refusal.code.lower()}", refusal.message) from refusal
    except host.Refused as refused:
        raise ERRORS[refused.tag](refused.text) from None
