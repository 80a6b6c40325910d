"""A fake Redis for tests: one function answers every command."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mz_sink import host


class FakeRedis:
    """Answers all commands from now on, and records them in `commands`.

    The handler returns a `redis.Reply`, or raises a `redis_failure`. `MULTI` and `EXEC` are
    recorded, but do not reach it. There is one connection, whatever its name."""

    def __init__(self, handler: Callable[[list[bytes]], Any], *, is_cluster: bool = False) -> None:
        self.commands: list[list[bytes]] = []
        self.acl: list[str] = []
        self._handler = handler
        self._is_cluster = is_cluster
        host.present["redis"] = self

    def pipeline(self, _connection: str, commands: list[list[bytes]]) -> list[Any]:
        self.commands += commands
        return [self._handler(command) for command in commands]

    def transaction(self, _connection: str, commands: list[list[bytes]]) -> list[Any]:
        self.commands += [[b"MULTI"], *commands, [b"EXEC"]]
        return [self._handler(command) for command in commands]

    def is_cluster(self, _connection: str) -> bool:
        return self._is_cluster

    def declare_acl(self, _connection: str, rules: list[str]) -> None:
        self.acl = rules


def redis_failure(tag: str, text: str = "the connection was closed") -> Exception:
    """A case of the contract's `redis-error`, such as `not-sent` or `outcome-unknown`."""
    return host.Refused(tag, text)
