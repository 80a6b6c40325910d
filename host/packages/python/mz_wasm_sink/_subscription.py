"""Runs `mz-wasm-sink tail`, which has all the protocol logic, and iterates over its output."""

import fcntl
import json
import math
import os
import sys
import weakref
from collections.abc import Iterator, Sequence
from contextlib import suppress
from subprocess import PIPE, Popen
from typing import Self

from ._batch import Batch, decode_batch
from ._program import find_program

PASSWORD_VARIABLE = "MZ_WASM_SINK_SUBSCRIBE_PASSWORD"
USAGE_EXIT_CODE = 2
# Holds a few batches, so that reading one does not wait for the program to be scheduled.
PIPE_BYTES = 1 << 20


class SubscribeError(Exception):
    """A failed subscription.

    `code` is one of mz-wasm-sink's error codes, or "program" if the program could not start or
    ended unexpectedly.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class Subscription:
    """The iterator that `subscribe` returns. Leaving a `for` or `with` block over it closes it."""

    def __init__(self, arguments: list[str], environment: dict[str, str]) -> None:
        try:
            # The program exits when its stdin closes, so it cannot outlive this process. In its
            # own session it gets no Ctrl-C, which the application may want to handle. Its stderr
            # is inherited, so there is no second pipe to drain.
            self._process = Popen(
                [find_program(), *arguments],
                env=environment,
                stdin=PIPE,
                stdout=PIPE,
                start_new_session=True,
            )
        except OSError as error:
            raise SubscribeError("program", f"cannot start mz-wasm-sink: {error}") from error
        except ValueError:
            raise SubscribeError("arguments", "an option has an invalid character") from None
        self._stop = weakref.finalize(self, _stop, self._process)
        if sys.platform == "linux" and self._process.stdout:
            with suppress(OSError):  # The user's quota of pipe buffers may be exhausted.
                fcntl.fcntl(self._process.stdout, fcntl.F_SETPIPE_SZ, PIPE_BYTES)

    def close(self) -> None:
        """Ends the program and the iteration. Other threads and signal handlers can call it."""
        self._stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Batch]:
        if not self._stop.alive:
            raise ValueError("the subscription is closed; subscribe again with its last token")
        # Only the loop refers to this generator, so it is finalized even if `self` is kept.
        with self:
            while batch := next(self, None):
                yield batch

    def __next__(self) -> Batch:
        try:
            return self._read()
        except BaseException:
            # An interrupted read may have lost a batch, so it must not be continued.
            self.close()
            raise

    def _receive(self, size: int | None = None) -> bytes:
        """Reads so many bytes, or else a line."""
        pipe, data = self._process.stdout, b""
        assert pipe
        with suppress(ValueError):  # The pipe was closed by `close`.
            data = pipe.readline() if size is None else pipe.read(size)
        if not self._stop.alive:
            raise StopIteration
        if not (data.endswith(b"\n") if size is None else len(data) == size):
            raise _exit_error(self._process.wait())
        return data

    def _read(self) -> Batch:
        line = self._receive()
        try:
            message = json.loads(line)
            if message["type"] == "end":
                raise StopIteration
            if message["type"] == "error":
                raise SubscribeError(message["code"], message["message"])
            return decode_batch(message, memoryview(self._receive(message.get("payload", 0))))
        except (ArithmeticError, LookupError, RecursionError, TypeError, ValueError):
            # The cause may quote row values.
            raise SubscribeError("program", "cannot decode the output of mz-wasm-sink") from None


def _stop(process: Popen[bytes]) -> None:
    # The program has no state to save.
    process.kill()
    process.wait()
    for pipe in filter(None, (process.stdin, process.stdout)):
        with suppress(RuntimeError):  # A signal handler has interrupted a read of this pipe.
            pipe.close()


def _exit_error(status: int) -> SubscribeError:
    if status == USAGE_EXIT_CODE:
        return SubscribeError("arguments", "mz-wasm-sink rejected an option; see standard error")
    cause = f"signal {-status}" if status < 0 else f"exit code {status}"
    return SubscribeError("program", f"mz-wasm-sink ended unexpectedly ({cause})")


def _as_list(names: str | Sequence[str] | None) -> list[str]:
    return [names] if isinstance(names, str) else list(names or [])


def subscribe(
    views: str | Sequence[str] | None = None,
    *,
    query: str | None = None,
    url: str | None = None,
    password: str | None = None,
    cluster: str | None = None,
    key: str | Sequence[str] | None = None,
    resume: str | None = None,
    up_to: int | None = None,
    idle_interval: float | None = None,
) -> Subscription:
    """Subscribes to views or a query. Failures raise SubscribeError, and warnings go to stderr.

    Args:
        views: Tables, sources or views, which are read at the same timestamps.
        query: A SELECT statement, instead of `views`.
        url: The URL of Materialize. The default is MATERIALIZE_URL.
        password: The password, if the URL has none. Neither appears on a command line.
        cluster: The cluster that runs the subscription.
        key: The columns that identify a row, to get puts and deletes.
        resume: The token of the last batch that was applied.
        up_to: The time to stop before, in milliseconds since the epoch.
        idle_interval: The seconds between batches while nothing changes.
    """
    names = _as_list(views)
    if bool(names) == (query is not None):
        raise SubscribeError("arguments", "pass either `views` or `query`")
    if any(name.startswith(("postgres://", "postgresql://")) for name in names):
        raise SubscribeError("arguments", "pass the URL as `url`, not as a view")
    flags = {
        "cluster": cluster,
        "resume": resume,
        "up-to": up_to,
        "idle-interval": None if idle_interval is None else f"{math.ceil(idle_interval * 1000)}ms",
    }
    environment = dict(os.environ)
    if url is not None:
        environment["MATERIALIZE_URL"] = url
    if password is not None:
        environment[PASSWORD_VARIABLE] = password
        flags["password-env"] = PASSWORD_VARIABLE
    arguments = ["tail", "--format=parts-v1", "--until-stdin-closes"]
    arguments += [f"--{flag}={value}" for flag, value in flags.items() if value is not None]
    arguments += [f"--key-column={name}" for name in _as_list(key)]
    return Subscription([*arguments, "--", *names, *_as_list(query)], environment)
