"""A component has one thread, so thread pools run each task when it is submitted."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from itertools import starmap
from types import ModuleType
from typing import Any, NoReturn, Self

from mz_sink import exchanges
from mz_sink.errors import Permanent
from mz_sink.import_hooks import when_imported


def install() -> None:
    when_imported("threading", _patch_threading)
    when_imported("concurrent.futures.thread", _patch_executor)
    when_imported("multiprocessing.pool", lambda pool: vars(pool).update(ThreadPool=ThreadPool))


def _patch_threading(threading: ModuleType) -> None:
    # Running the thread at once could block forever, and skipping it could lose rows.
    threading.Thread.start = _no_threads
    # The originals trap when they block. Events, queues and futures wait through `Condition`.
    threading.Condition.wait = lambda _, timeout=None: _wait(timeout)
    vars(threading)["Lock"] = Lock


def _no_threads(*_: object) -> NoReturn:
    message = (
        "a sink has no background threads: turn off the library's batching or background mode, "
        "or use `ThreadPoolExecutor`"
    )
    raise exchanges.fail_call(Permanent("not-there", message))


def _wait(timeout: float | None) -> bool:
    """Waits for another thread. There is none, so this can only time out."""
    if timeout is None:
        _no_threads()
    time.sleep(max(0, timeout))
    return False


class Lock:
    """Replaces `threading.Lock`."""

    _is_locked = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self._is_locked:
            return blocking and _wait(None if timeout < 0 else timeout)
        self._is_locked = True
        return True

    def release(self, *_: object) -> None:
        if not self._is_locked:
            raise RuntimeError("release unlocked lock")
        self._is_locked = False

    def locked(self) -> bool:
        return self._is_locked

    __enter__ = acquire
    __exit__ = release


def _patch_executor(module: ModuleType) -> None:
    def submit(executor: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        if executor._shutdown:
            raise RuntimeError("cannot schedule new futures after shutdown")
        future = module._base.Future()
        try:
            future.set_result(function(*args, **kwargs))
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)
        return future

    def initialize(
        executor: Any,
        max_workers: int | None = None,
        thread_name_prefix: str = "",
        initializer: Callable[..., Any] | None = None,
        initargs: Iterable[Any] = (),
    ) -> None:
        real_initialize(executor, max_workers, thread_name_prefix)
        if initializer:
            initializer(*initargs)

    real_initialize = module.ThreadPoolExecutor.__init__
    module.ThreadPoolExecutor.__init__ = initialize
    module.ThreadPoolExecutor.submit = submit


class ThreadPool:
    """Replaces `multiprocessing.pool.ThreadPool`."""

    def __init__(
        self,
        processes: int | None = None,
        initializer: Callable[..., Any] | None = None,
        initargs: Iterable[Any] = (),
    ) -> None:
        if initializer:
            initializer(*initargs)

    def apply(self, func: Callable[..., Any], args: Iterable[Any] = (), kwds: Any = None) -> Any:
        return func(*args, **(kwds or {}))

    def apply_async(
        self,
        func: Callable[..., Any],
        args: Iterable[Any] = (),
        kwds: Any = None,
        callback: Callable[[Any], object] | None = None,
        error_callback: Callable[[Exception], object] | None = None,
    ) -> _Result:
        try:
            value = self.apply(func, args, kwds)
        except Exception as error:  # noqa: BLE001
            if error_callback:
                error_callback(error)
            return _Result(None, error)
        if callback:
            callback(value)
        return _Result(value, None)

    def map(self, func: Callable[..., Any], iterable: Any, chunksize: Any = None) -> list[Any]:
        return list(map(func, iterable))

    def starmap(self, func: Callable[..., Any], iterable: Any, chunksize: Any = None) -> list[Any]:
        return list(starmap(func, iterable))

    def imap(self, func: Callable[..., Any], iterable: Any, chunksize: int = 1) -> Iterator[Any]:
        # Not lazy: a real pool runs the tasks even if nobody reads the results.
        results = [self.apply_async(func, [item]) for item in iterable]
        return map(_Result.get, results)

    imap_unordered = imap

    def __enter__(self) -> Self:
        return self

    def close(self, *_: object) -> None:
        """All tasks have finished already."""

    __exit__ = join = terminate = close


class _Result:
    def __init__(self, value: Any, error: Exception | None) -> None:
        self._value = value
        self._error = error

    def get(self, timeout: float | None = None) -> Any:
        if self._error:
            raise self._error
        return self._value

    def wait(self, timeout: float | None = None) -> None:
        """The task has finished already."""

    def ready(self) -> bool:
        return True

    def successful(self) -> bool:
        return self._error is None
