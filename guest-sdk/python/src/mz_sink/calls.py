"""Calls from the host to a sink. Values are checked, and errors are converted to the contract's."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar, get_args

from mz_sink import cursor, exact_json, exchanges, host, typed
from mz_sink.batch import Batch, HostBatch
from mz_sink.errors import Permanent, SinkError, report_remedy, report_traceback, sink_error
from mz_sink.http_errors import library_error
from mz_sink.sink import Context, Description, Envelope, Guarantee, Page, Sink

T = TypeVar("T")

OPTIONAL_EXPORTS = {
    "maintenance": ("maintain",),
    "read-back": ("rows",),
    "retirement": ("belongings", "retire"),
}
"""The methods that a sink needs for each optional interface."""


class Calls:
    """One instance of a sink. Its calls raise only `SinkError`."""

    def __init__(self, sink: type[Sink]) -> None:
        self._sink: Any = sink()
        for method in ("describe", "open", "checkpoint", "write"):
            if not callable(getattr(self._sink, method, None)):
                raise TypeError(f"the sink {sink.__name__} has no method {method}")
        self.description = _checked(self._sink.describe())
        self._context: Context | None = None

    def open(self, context: Context) -> str | None:
        self._context = context
        columns = (column for view in context.views for column in view.columns)
        exact_json.is_enabled = any(typed.has_json(column.value_type) for column in columns)
        return self._call("open", lambda: _text_or_none(self._sink.open(context)))

    def checkpoint(self) -> str | None:
        return self._call("checkpoint", lambda: _text_or_none(self._sink.checkpoint()))

    def write(self, batch: HostBatch, expected: str | None, next: str) -> None:
        def run() -> None:
            assert self._context, "the sink was called before it was opened"
            self._sink.write(Batch(batch, self._context), expected, next)

        self._call("write", run)

    def missing(self, interface: str) -> list[str]:
        """The methods of an optional interface that the sink does not have."""
        methods = (OPTIONAL_EXPORTS | getattr(self._sink, "optional_exports", {}))[interface]
        return [name for name in methods if not callable(getattr(self._sink, name, None))]

    def maintain(self, committed: int) -> None:
        self._call("maintain", lambda: self._sink.maintain(committed))

    def rows(self, view: int, after: bytes | None, limit: int) -> tuple[str, bytes | None]:
        def run() -> tuple[str, bytes | None]:
            assert self._context, "the sink was called before it was opened"
            return _page(self._sink.rows(self._context.views[view], cursor.decode(after), limit))

        return self._call("rows", run)

    def belongings(self) -> list[str]:
        return self._call("belongings", lambda: _texts(self._sink.belongings()))

    def retire(self, expected: str, keep_data: bool) -> None:
        self._call("retire", lambda: self._sink.retire(expected, keep_data))

    def close(self) -> None:
        close = getattr(self._sink, "close", None)
        if close is None:
            return
        try:
            self._call("close", close)
        except SinkError as error:
            # `close` cannot return an error, and everything important is already committed.
            if "log" in host.present:
                host.get("log").emit("warn", f"the sink could not be closed: {error.message}", [])

    def _call(self, name: str, run: Callable[[], T]) -> T:
        with exchanges.tracked() as outcomes:
            try:
                result = run()
                if outcomes.fatal:
                    raise outcomes.fatal
                return result
            # A SystemExit or a KeyboardInterrupt would end the component without a message.
            except BaseException as raised:
                report_traceback(raised)
                cause = None if isinstance(raised, SinkError) else outcomes.refusal
                error = sink_error(library_error(raised) or cause or raised, name)
                report_remedy(error)
                raise error from raised
            finally:
                exchanges.abandon()


def _checked(description: object) -> Description:
    if not isinstance(description, Description):
        raise TypeError(f"describe() must return a Description, not a {type(description).__name__}")
    if not isinstance(description.name, str) or not isinstance(description.version, str):
        raise TypeError("describe() must return a name and a version, and both must be a str")
    for what, found, allowed in (
        ("guarantee", description.guarantee, get_args(Guarantee)),
        ("envelope", description.envelope, get_args(Envelope)),
    ):
        if found not in allowed:
            raise TypeError(
                f"describe() returned the {what} {found}: choose one of {', '.join(allowed)}"
            )
    return description


def _page(page: object) -> tuple[str, bytes | None]:
    # Not `TypeError`, whose message would be withheld in case it quotes rows.
    if not isinstance(page, Page):
        raise Permanent("exception", f"read-back must return a Page, not a {type(page).__name__}")
    if not isinstance(page.next, bytes | str | None):
        found = type(page.next).__name__
        raise Permanent("exception", f"Page.next must be bytes, a str or None, not a {found}")
    rows = page.rows if isinstance(page.rows, str) else exact_json.dumps(list(page.rows))
    return rows, cursor.encode(page.next)


def _texts(texts: Any) -> list[str]:
    listed = list(texts)
    if isinstance(texts, str) or not all(isinstance(text, str) for text in listed):
        raise TypeError("belongings() must return a list of str")
    return listed


def _text_or_none(checkpoint: object) -> str | None:
    if checkpoint is None or isinstance(checkpoint, str):
        return checkpoint
    raise TypeError(f"a checkpoint must be a str or None, not a {type(checkpoint).__name__}")
