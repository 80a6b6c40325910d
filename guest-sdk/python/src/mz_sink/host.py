"""What a sink can ask the host for: a component's imports, or fakes in a test."""

from __future__ import annotations

from typing import Any

CAPABILITIES = ("http", "log", "clock", "random", "postgres", "redis")

present: dict[str, Any] = {}
"""For each capability, a module or object with the functions of the contract's interface."""
needed: set[str] = set()
"""Capabilities whose modules the sink has imported. The build compares them with the world."""


def need(name: str) -> None:
    needed.add(name)


def get(name: str) -> Any:
    if name not in present:
        raise RuntimeError(f"there is no host yet: use {name} in `open` or later")
    return present[name]


class Refused(Exception):
    """A refusal of the host. The tag is its name in the contract."""

    def __init__(self, tag: str, text: str) -> None:
        super().__init__(text)
        self.tag = tag
        self.text = text


class Refusal(Exception):
    """Why a PostgreSQL server refused a statement."""

    def __init__(
        self,
        code: str,
        message: str = "refused",
        table: str | None = None,
        column: str | None = None,
        constraint: str | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        """SQLSTATE, such as `23505` for a row that is there already."""
        self.message = message
        """The server's text, without values that it quotes from rows."""
        self.table = table
        self.column = column
        self.constraint = constraint


class ErrorReply(Exception):
    """An error reply of a Redis server."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.code = message.partition(" ")[0]
        """The first word of the message, such as `WRONGTYPE`."""
        self.message = message
        """The server's text, without the keys and arguments that it quotes."""
