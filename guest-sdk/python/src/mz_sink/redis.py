"""Redis and Valkey, over connections that the operator has named in the configuration.

    redis.command("main", "SET", "greeting", "hello")
    redis.transaction("main", [("DEL", "a"), ("HSET", "a", "count", 1)])

Errors are `SinkError`s. An error reply is retryable during a restart, a failover or a lack of
memory, and otherwise permanent; its `__cause__` is the `ErrorReply`.

In a cluster, each command goes to the primary of its first key, and only the commands for one slot
keep their order. SCAN covers all primaries, so treat its cursor as an opaque string.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal

from mz_sink import host
from mz_sink.errors import Permanent, Retryable, SinkError, Unknown
from mz_sink.host import ErrorReply

__all__ = [
    "Argument",
    "Command",
    "ErrorReply",
    "Reply",
    "command",
    "declare_acl",
    "is_cluster",
    "pipeline",
    "sink_error",
    "transaction",
]

host.need("redis")

Argument = str | bytes | int | float | Decimal

Command = Sequence[Argument]
"""The name of a command, then its arguments."""

Reply = None | int | bytes | ErrorReply | list["Reply"]
"""A status, such as `OK`, is `bytes` like any other string."""

ERRORS: dict[str, Callable[[str], SinkError]] = {
    "denied": lambda text: Permanent("redis-denied", text),
    "not-sent": lambda text: Retryable("redis-unavailable", text),
    "outcome-unknown": lambda text: Unknown("redis-outcome-unknown", text),
    "limit": lambda text: Permanent("redis-limit", text),
    "invalid": lambda text: Permanent("redis-invalid", text),
}
"""The sink error for each error of the host."""

TRANSIENT = (
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "EXECABORT",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOREPLICAS",
    "READONLY",
    "TRYAGAIN",
)
"""The codes of errors that end without a change to the sink."""


def command(connection: str, *arguments: Argument) -> Reply:
    """Runs one command."""
    return pipeline(connection, [arguments])[0]


def pipeline(
    connection: str, commands: Iterable[Command], *, raise_on_error: bool = True
) -> list[Reply]:
    """Sends the commands together, and returns one reply for each. An error reply does not stop
    later commands. The first one is raised, unless `raise_on_error` is false."""
    return _send(host.get("redis").pipeline, connection, commands, raise_on_error)


def transaction(
    connection: str, commands: Iterable[Command], *, raise_on_error: bool = True
) -> list[Reply]:
    """The same between MULTI and EXEC. If the server refuses to queue a command, none is run and
    each reply is an error. Nothing is rolled back."""
    return _send(host.get("redis").transaction, connection, commands, raise_on_error)


def is_cluster(connection: str) -> bool:
    """Whether the connection is to a cluster, where the keys of a script or a transaction must be
    in one slot."""
    with _sink_errors():
        return host.get("redis").is_cluster(str(connection))


def declare_acl(connection: str, rules: Iterable[str]) -> None:
    """Declares the ACL rules that the sink needs, such as `~user:*` and `+set`, for `check` to
    print. It grants nothing."""
    host.get("redis").declare_acl(str(connection), [str(rule) for rule in rules])


def sink_error(reply: ErrorReply) -> SinkError:
    """The error that is raised for this reply."""

    def has(code: str) -> bool:
        # Before Redis 7, a script wraps the code: `ERR Error running script ...: -OOM ...`.
        return reply.code == code or f" -{code} " in reply.message

    replied = f"Redis replied: {reply.message}"
    if has("OOM"):
        remedy = "raise it, or delete keys"
        return Retryable("redis-out-of-memory", "Redis has reached maxmemory", remedy=remedy)
    if any(map(has, TRANSIENT)):
        return Retryable("redis-unavailable", replied)
    if has("NOPERM") or "ACL failure" in replied or "user executing the script" in replied:
        remedy = "`mz-wasm-sink check` prints the ACL that the sink needs"
        return Permanent("redis-denied", replied, remedy=remedy)
    return Permanent("redis-refused", replied)


def _send(
    call: Callable[[str, list[list[bytes]]], list[Reply]],
    connection: str,
    commands: Iterable[Command],
    raise_on_error: bool,
) -> list[Reply]:
    encoded = [_encode_command(command) for command in commands]
    with _sink_errors():
        # The runtime ends the component without a word when it is given another type.
        replies = call(str(connection), encoded)
    errors = [reply for reply in replies if isinstance(reply, ErrorReply)]
    if errors and raise_on_error:
        # EXECABORT only says that another command of the transaction was refused.
        error = next((error for error in errors if error.code != "EXECABORT"), errors[0])
        raise sink_error(error) from error
    return replies


def _encode_command(command: Command) -> list[bytes]:
    if isinstance(command, str | bytes):
        raise TypeError("a Redis command must be a sequence, such as ('GET', key), not one string")
    return [_encode(argument) for argument in command]


def _encode(argument: Argument) -> bytes:
    if isinstance(argument, bytes):
        return argument
    if isinstance(argument, str):
        return argument.encode()
    if isinstance(argument, int | float | Decimal) and not isinstance(argument, bool):
        return str(argument).encode()
    raise TypeError(
        f"an argument of a Redis command must not be a {type(argument).__name__}: use a str, bytes "
        "or a number"
    )


@contextmanager
def _sink_errors() -> Iterator[None]:
    try:
        yield
    except host.Refused as refused:
        raise ERRORS[refused.tag](refused.text) from None
