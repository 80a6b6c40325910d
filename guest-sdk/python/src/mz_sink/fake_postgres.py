"""A fake PostgreSQL for tests: one function answers every statement."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Self, TypeVar

from mz_sink import host
from mz_sink.host import Refusal, Refused

T = TypeVar("T")

Answer = tuple[int, list[list[Any]]]


@dataclass(frozen=True)
class Sent:
    """A statement. `BEGIN`, `COMMIT` and `ROLLBACK` are statements, too."""

    sql: str
    params: list[Any]
    copied: str | None = None
    """The data of a `COPY ... FROM STDIN`."""


class FakePostgres:
    """Answers all statements from now on, and records them in `statements`.

    The handler returns the rows of the result, or the number of affected rows. None stands for one
    affected row. When the server refuses the statement, the handler raises a `postgres.Refusal`.
    There is one connection, whatever its name."""

    def __init__(self, handler: Callable[[Sent], list[list[Any]] | int | None]) -> None:
        self.statements: list[Sent] = []
        self.is_busy = False
        self._handler = handler
        host.present["postgres"] = self

    def run(self, _connection: str, statement: tuple[str, list[Any]]) -> Answer:
        self._check_idle()
        return _unanswered(lambda: self.ask(Sent(*statement)))

    def begin(self, _connection: str) -> _Transaction:
        self._check_idle()
        return _Transaction(self)

    def ask(self, statement: Sent) -> Answer:
        self.statements.append(statement)
        answer = self._handler(statement)
        if isinstance(answer, list):
            return len(answer), answer
        return 1 if answer is None else answer, []

    def _check_idle(self) -> None:
        """A second transaction could not be kept apart."""
        if self.is_busy:
            raise AssertionError("the fake has one connection: end the transaction first")


def connection_lost(text: str = "connection reset") -> Exception:
    """A handler raises this when the connection breaks before the answer."""
    return Refused("lost", text)


class _Transaction:
    """Refuses what the host and the server refuse."""

    def __init__(self, server: FakePostgres) -> None:
        self._server = server
        self._is_over = self._has_failed = self._is_copying = False
        server.ask(Sent("BEGIN", []))
        server.is_busy = True

    def run(self, statements: list[tuple[str, list[Any]]]) -> list[Answer]:
        return [self.ask(Sent(*statement)) for statement in statements]

    def copy_in(self, sql: str) -> _Copy:
        self._check(sql)
        self._is_copying = True
        return _Copy(self, sql)

    def end_copy(self, *, is_given_up: bool) -> None:
        self._has_failed |= is_given_up
        self._is_copying = False

    def commit(self) -> None:
        _unanswered(lambda: self.ask(Sent("COMMIT", [])))
        self._end()

    def ask(self, statement: Sent) -> Answer:
        self._check(statement.sql)
        try:
            answer = self._server.ask(statement)
        except Exception as raised:
            self._has_failed = True
            if isinstance(raised, Refused):
                self._end()
            raise
        self._has_failed = False
        return answer

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if not self._is_over:
            self._end()
            self._server.ask(Sent("ROLLBACK", []))

    def _check(self, sql: str) -> None:
        if self._is_over:
            raise Refused("invalid", "this transaction has ended")
        if self._is_copying:
            raise Refused("invalid", "a COPY is running in this transaction: finish it first")
        if self._has_failed and not sql.upper().startswith("ROLLBACK"):
            raise Refusal("25P02", "current transaction is aborted")

    def _end(self) -> None:
        self._is_over = True
        self._server.is_busy = False


class _Copy:
    def __init__(self, transaction: _Transaction, sql: str) -> None:
        self._transaction = transaction
        self._sql = sql
        self._text = ""
        self._is_finished = False

    def write(self, text: str) -> None:
        self._text += text

    def finish(self) -> int:
        self._is_finished = True
        self._transaction.end_copy(is_given_up=False)
        return self._transaction.ask(Sent(self._sql, [], self._text))[0]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if not self._is_finished:
            self._transaction.end_copy(is_given_up=True)


def _unanswered(ask: Callable[[], T]) -> T:
    """Without an answer, nobody knows what became of a COMMIT or of a statement on its own."""
    try:
        return ask()
    except Refused as refused:
        tag = "outcome-unknown" if refused.tag == "lost" else refused.tag
        raise Refused(tag, refused.text) from None


def _no_server(_: Sent) -> None:
    raise AssertionError("this test has no PostgreSQL: create a FakePostgres first")


FakePostgres(_no_server)
