"""`subscribe()`, and the iterator that it returns."""

import asyncio
import math
import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from concurrent.futures import Future
from threading import Thread
from typing import Self

from ._batch import Batch
from ._error import SubscribeError
from ._tail import Tail

PASSWORD_VARIABLE = "MZ_WASM_SINK_SUBSCRIBE_PASSWORD"

Key = str | Sequence[str] | Mapping[str, str | Sequence[str]]


class Subscription:
    """The iterator that `subscribe` returns, for `for` and `async for`.

    Leaving a loop or a `with` block over it closes it, and so does cancelling a task that waits for
    it. A forked child that iterates over it starts a subscription of its own.
    """

    def __init__(
        self, arguments: list[str], environment: dict[str, str], *, resume: str | None = None
    ) -> None:
        self._arguments = self._arguments_without_token = arguments
        if resume is not None:
            self._arguments = [arguments[0], f"--resume={resume}", *arguments[1:]]
        self._environment = environment
        self._is_closed = False
        self._tail = Tail(self._arguments, environment)

    def close(self) -> None:
        """Ends the program and the iteration. Other threads and signal handlers can call it."""
        self._is_closed = True
        self._tail.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Batch]:
        self._check_open()
        # Only the loop refers to this generator, so it is finalized even if `self` is kept.
        with self:
            while batch := next(self, None):
                yield batch

    async def __aiter__(self) -> AsyncIterator[Batch]:
        self._check_open()
        with self:
            while batch := await anext(self, None):
                yield batch

    def __next__(self) -> Batch:
        try:
            return self._read()
        except BaseException:
            # An interrupted read may have lost a batch, so it must not be continued.
            self.close()
            raise

    async def __anext__(self) -> Batch:
        result: Future[Batch | None] = Future()
        result.set_running_or_notify_cancel()

        def read() -> None:
            try:
                result.set_result(next(self, None))
            except BaseException as error:  # noqa: BLE001 (the waiting task raises it)
                result.set_exception(error)

        # An executor's thread would be joined at exit, and so could wait for a batch forever.
        Thread(target=read, name="mz-wasm-sink", daemon=True).start()
        try:
            batch = await asyncio.wrap_future(result)
        except BaseException:
            self.close()
            raise
        if batch is None:
            raise StopAsyncIteration
        return batch

    def _check_open(self) -> None:
        if self._is_closed:
            raise ValueError("the subscription is closed; subscribe again with its last token")

    def _read(self) -> Batch:
        if self._tail.parent_pid != os.getpid() and not self._is_closed:
            self._tail = Tail(self._arguments, self._environment)
        if self._is_closed:
            raise StopIteration
        batch = self._tail.read()
        # A forked child cannot know which batches were applied, so it will take a new snapshot.
        self._arguments = self._arguments_without_token
        return batch


def as_list(names: str | Sequence[str] | None) -> list[str]:
    return [names] if isinstance(names, str) else list(names or [])


def subscribe(
    views: str | Sequence[str] | None = None,
    *,
    query: str | None = None,
    url: str | None = None,
    password: str | None = None,
    cluster: str | None = None,
    key: Key | None = None,
    resume: str | None = None,
    up_to: int | None = None,
    idle_interval: float | None = None,
    retry_forever: bool = False,
) -> Subscription:
    """Subscribes to views or a query. Failures raise SubscribeError, and warnings go to stderr.

    Args:
        views: Tables, sources or views, which are read at the same timestamps.
        query: A SELECT statement, instead of `views`.
        url: The URL of Materialize. The default is MATERIALIZE_URL.
        password: The password, if the URL has none. Neither appears on a command line.
        cluster: The cluster that runs the subscription.
        key: The columns that identify a row, to get puts and deletes, or a dictionary of them by view.
        resume: The token of the last batch that was applied.
        up_to: The time to stop before, in milliseconds since the epoch.
        idle_interval: The seconds between batches while nothing changes.
        retry_forever: Whether to wait out any outage, even one before the first connection.
    """
    names = as_list(views)
    if bool(names) == (query is not None):
        raise SubscribeError("arguments", "pass either `views` or `query`")
    if any(name.startswith(("postgres://", "postgresql://")) for name in names):
        raise SubscribeError("arguments", "pass the URL as `url`, not as a view")
    flags = {
        "cluster": cluster,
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
    if retry_forever:
        arguments.append("--retry-forever")
    if isinstance(key, Mapping):
        for view, columns in key.items():
            for name in as_list(columns):
                arguments += ["--key-of", view, name]
    else:
        arguments += [f"--key-column={name}" for name in as_list(key)]
    arguments += ["--", *names, *as_list(query)]
    return Subscription(arguments, environment, resume=resume)
