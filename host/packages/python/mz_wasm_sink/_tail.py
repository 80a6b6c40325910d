"""Runs `mz-wasm-sink tail`, which has all the protocol logic, and reads its output."""

import fcntl
import json
import os
import sys
import weakref
from contextlib import suppress
from io import BufferedReader, BufferedWriter
from subprocess import PIPE, Popen

from ._batch import Batch, decode_batch
from ._error import SubscribeError
from ._program import find_program

USAGE_EXIT_CODE = 2
# Holds a few batches, so that reading one does not wait for the program to be scheduled.
PIPE_BYTES = 1 << 20


class Tail:
    """One run of the program. It ends when this object is closed or collected."""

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
        self.parent_pid = os.getpid()
        self.close = weakref.finalize(self, _stop, self._process, self.parent_pid)
        _TAILS.add(self)
        if sys.platform == "linux" and self._process.stdout:
            with suppress(OSError):  # The user's quota of pipe buffers may be exhausted.
                fcntl.fcntl(self._process.stdout, fcntl.F_SETPIPE_SZ, PIPE_BYTES)

    def read(self) -> Batch:
        """Returns the next batch. Raises StopIteration at the end, and after `close`."""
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

    def _receive(self, size: int | None = None) -> bytes:
        """Reads so many bytes, or else a line."""
        pipe, data = self._process.stdout, b""
        assert pipe
        with suppress(ValueError):  # The pipe was closed by `close`.
            data = pipe.readline() if size is None else pipe.read(size)
        if not self.close.alive:
            raise StopIteration
        if not (data.endswith(b"\n") if size is None else len(data) == size):
            raise _exit_error(self._process.wait())
        return data


def _stop(process: Popen[bytes], parent_pid: int) -> None:
    if os.getpid() != parent_pid:
        _disown(process)
        return
    # The program has no state to save.
    process.kill()
    process.wait()
    for pipe in filter(None, (process.stdin, process.stdout)):
        with suppress(RuntimeError):  # A signal handler has interrupted a read of this pipe.
            pipe.close()


def _disown(process: Popen[bytes]) -> None:
    """Releases a forked child's copies of the pipes, and leaves the program running."""
    process.returncode = 0  # Otherwise Popen warns that the process was not waited for.
    for pipe in (process.stdin, process.stdout):
        assert isinstance(pipe, BufferedReader | BufferedWriter)
        # The buffer's lock may belong to a thread that does not exist in this process.
        pipe.raw.close()


def _exit_error(status: int) -> SubscribeError:
    if status == USAGE_EXIT_CODE:
        return SubscribeError("arguments", "mz-wasm-sink rejected an option; see standard error")
    cause = f"signal {-status}" if status < 0 else f"exit code {status}"
    return SubscribeError("program", f"mz-wasm-sink ended unexpectedly ({cause})")


def _after_fork() -> None:
    # A child that kept the program's stdin open would let it outlive the parent.
    for tail in list(_TAILS):
        tail.close()


_TAILS: weakref.WeakSet[Tail] = weakref.WeakSet()
os.register_at_fork(after_in_child=_after_fork)
