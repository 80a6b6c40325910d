"""Keeps the rows of views in memory, by applying the batches of `subscribe()` in a thread."""

import asyncio
import logging
import math
import os
import time
from collections.abc import Hashable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from threading import Lock, Thread
from typing import Any, Literal, Self
from weakref import WeakSet, finalize, proxy

from ._error import SubscribeError
from ._keys import lookup_key
from ._rows import Row, RowChange, Table, Transaction, for_consumer, merge
from ._subscription import Key, as_list, subscribe


class LiveView:
    """The rows of views or of a query by key, which are kept current until `close`.

    Readers see all views at one complete timestamp, and must not modify the rows. It retries
    without end during an outage, and serves the last rows meanwhile. After any other failure, its
    methods raise that SubscribeError. All methods are thread-safe. Garbage collection closes it.

    Args:
        views: Tables, sources or views, which are read at the same timestamps.
        key: The columns that identify a row, or a dictionary of them by view.
        idle_interval: The seconds between updates of `staleness` while nothing changes.
        on_duplicate_key: With "wait", a duplicated key does not end the live view. It serves its
            last rows until every key is unique.

    The other arguments are those of `subscribe`.
    """

    def __init__(
        self,
        views: str | Sequence[str] | None = None,
        *,
        key: Key,
        query: str | None = None,
        url: str | None = None,
        password: str | None = None,
        cluster: str | None = None,
        idle_interval: float = 1,
        on_duplicate_key: Literal["error", "wait"] = "error",
    ) -> None:
        if on_duplicate_key not in ("error", "wait"):
            raise SubscribeError("arguments", '`on_duplicate_key` must be "error" or "wait"')
        self._waits_for_unique_keys = on_duplicate_key == "wait"
        self._key_violation: SubscribeError | None = None
        names = as_list(views) or ["query"]
        by_view = key if isinstance(key, Mapping) else dict.fromkeys(names, key)
        self._keys = {view: as_list(columns) for view, columns in by_view.items()}
        if self._keys.keys() != set(names) or not all(self._keys.values()):
            raise SubscribeError("arguments", "`key` must name columns for each view, and no other")
        self._tables: dict[str, Table] = {view: {} for view in names}
        self._types: dict[str, dict[str, Any]] = {view: {} for view in names}
        self._frontier: int | None = None
        self._error: Exception | None = None
        self._has_ended = False
        self._ready = _signal()
        self._watches: WeakSet[Watch] = WeakSet()
        self._lock = Lock()
        self._pid = os.getpid()
        self._subscription = subscribe(
            views,
            query=query,
            url=url,
            password=password,
            cluster=cluster,
            idle_interval=idle_interval,
            retry_forever=True,
        )
        finalize(self, self._subscription.close)
        Thread(target=_follow, args=[proxy(self)], name="mz-wasm-sink", daemon=True).start()

    def wait(self, timeout: float | None = None) -> None:
        """Waits for the first snapshot. Raises TimeoutError after `timeout` seconds."""
        self._check_process()
        try:
            self._ready.result(timeout)
        except TimeoutError:
            cause = self._key_violation or (
                "wait longer for a large view, or see standard error for connection errors"
            )
            raise TimeoutError(f"the LiveView has no snapshot after {timeout} s; {cause}") from None
        self._check_readable()

    async def wait_async(self) -> None:
        """Like `wait`, for asyncio. Cancelling it leaves the live view running."""
        self._check_process()
        await asyncio.wrap_future(self._ready)
        self._check_readable()

    def get(self, view: str, key: Any) -> Row | None:
        """Returns the row with this key, which is a tuple if it has several columns.

        Raises TypeError for a wrong number of values, or a value of another type than its column's.
        """
        with self._locked():
            self._check_readable()
            return self._tables[view].get(lookup_key(self._keys[view], self._types[view], key))

    def rows(self, view: str) -> list[Row]:
        """Returns all rows of a view, in no particular order."""
        with self._locked():
            self._check_readable()
            return list(self._tables[view].values())

    def snapshot(self) -> dict[str, Table]:
        """Returns a copy of all views at one timestamp, by view and key."""
        with self._locked():
            self._check_readable()
            return {view: table.copy() for view, table in self._tables.items()}

    @property
    def frontier(self) -> int | None:
        """The rows include all changes before this time. It is None before the first snapshot."""
        return self._frontier

    @property
    def staleness(self) -> float:
        """The seconds from `frontier` to now, or infinity whenever a read would raise an error."""
        if self._frontier is None or self._error or os.getpid() != self._pid:
            return math.inf
        return max(0, time.time() - self._frontier / 1000)

    @property
    def key_violation(self) -> SubscribeError | None:
        """The error that the live view is waiting out, with the duplicated `key` and its `view`."""
        return self._key_violation

    def watch(self) -> "Watch":
        """Returns an iterator over lists of changes, of which the first inserts all current rows."""
        return Watch(self)

    def close(self) -> None:
        """Ends the program and every watch. The last rows stay readable."""
        self._subscription.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise RuntimeError("a LiveView is not updated after a fork; create one in each process")

    def _check_readable(self) -> None:
        if self._error:
            # Each raise would otherwise lengthen the traceback.
            raise self._error.with_traceback(None)
        if self._frontier is None:
            advice = "it was closed" if self._has_ended else "wait for the first snapshot"
            raise RuntimeError(f"the LiveView has no rows yet; {advice}")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        # In a forked child, the lock may never be released.
        self._check_process()
        with self._lock:
            yield

    def _run(self) -> None:
        try:
            while batch := next(self._subscription, None):
                # A transaction lasts while a key is duplicated. An abandoned batch touched only
                # views that the next one replaces.
                if batch.first and not self._key_violation:
                    transaction = Transaction(self._tables, self._keys, self._waits_for_unique_keys)
                transaction.add(batch)
                if batch.token:
                    self._commit(transaction, batch.frontier)
        except Exception as error:  # noqa: BLE001 (readers raise it)
            self._error = error
        finally:
            self._subscription.close()
            with self._lock:
                self._has_ended = True
                self._notify()

    def _commit(self, transaction: Transaction, frontier: int | None) -> None:
        violation = transaction.key_violation()
        if violation and not self._key_violation:
            logging.getLogger("mz_wasm_sink").warning(
                "a LiveView is not updated while a key is duplicated; see its `key_violation`"
            )
        self._key_violation = violation
        if violation:
            return
        # Comparing a new snapshot takes long, and only this thread writes, so readers need not wait.
        changes = transaction.changes() if self._watches else None
        with self._lock:
            for watch in self._watches:
                changes = transaction.changes() if changes is None else changes
                merge(watch._pending, changes)
            transaction.commit()
            self._types |= transaction.types
            self._frontier = frontier
            self._notify()

    def _notify(self) -> None:
        waiting = [it._changed for it in self._watches if it._pending or self._has_ended]
        for signal in (self._ready, *waiting):
            if not signal.done():
                signal.set_result(None)


class Watch:
    """The iterator that `LiveView.watch` returns, for `for` and `async for`.

    Each list of changes leads from one complete timestamp to a later one. For a slow consumer, the
    changes of each key are merged. Deletes come first. Only the first list can be empty.
    """

    def __init__(self, live: LiveView) -> None:
        self._live = live
        self._pending: dict[tuple[str, Hashable], RowChange] = {}
        self._changed = _signal()

    def __iter__(self) -> Self:
        return self

    def __aiter__(self) -> Self:
        return self

    def __next__(self) -> list[RowChange]:
        while isinstance(result := self._poll(), Future):
            result.result()
        if result is None:
            raise StopIteration
        return result

    async def __anext__(self) -> list[RowChange]:
        while isinstance(result := self._poll(), Future):
            await asyncio.wrap_future(result)
        if result is None:
            raise StopAsyncIteration
        return result

    def _poll(self) -> list[RowChange] | Future[None] | None:
        """Returns the next changes, or what to wait for, or None at the end."""
        live = self._live
        with live._locked():
            if self._pending:
                changes, self._pending = self._pending.values(), {}
                return for_consumer(changes, live._keys)
            if live._error:
                live._check_readable()
            if self not in live._watches and live._frontier is not None:
                live._watches.add(self)
                return [
                    RowChange(view, key, None, row)
                    for view, table in live._tables.items()
                    for key, row in table.items()
                ]
            if live._has_ended:
                return None
            if live._frontier is None:
                return live._ready
            if self._changed.done():
                self._changed = _signal()
            return self._changed


def _follow(live: LiveView) -> None:
    """Updates a live view through a weak proxy, so that the thread does not keep it alive."""
    with suppress(ReferenceError):
        LiveView._run(live)


def _signal() -> Future[None]:
    """Returns a future that threads and tasks can wait for, and that no waiter can cancel."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future
