"""Sinks that only put and delete rows, or only send events.

The base classes batch the rows and map failures to the contract's errors. The host keeps the
checkpoint in `checkpoint.store`.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping, ValuesView
from typing import Any, ClassVar, TypeVar

from mz_sink import columns, exchanges, host
from mz_sink.batch import Batch, Change
from mz_sink.errors import Permanent, Retryable, SinkError, Unknown, describe, report_traceback
from mz_sink.http_errors import library_error, response_error
from mz_sink.sink import Context, Description, Page, View

MAX_BYTES = 1 << 20
MAX_ROWS = 1000
DELIVERING = ("put", "delete", "send")
"""The methods that deliver rows. The others may ignore a response, as when a table already exists."""
OVERWRITE = "overwrite_on_snapshot"
AWAITS_RECORD = "awaits-record"
"""The category of a dead letter that a repair writes once the target has a record for it."""
JSON_TYPES = {
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    list: "array",
    dict: "object",
}

Row = TypeVar("Row")


class _SimpleSink:
    name: ClassVar[str]
    """A short name in lower case."""
    version: ClassVar[str] = "0.1.0"
    settings: ClassVar[Mapping[str, type | Mapping[str, Any]]] = {}
    """The type or JSON Schema of each setting in `[sink]`. Those without a `default` are required."""
    typed_values: ClassVar[bool] = False
    """Whether the sink accepts typed values, which `source.typed_values` turns on."""
    singleton_key: ClassVar[bool] = False
    """Whether a view with at most one row may get the constant key `mz_singleton`, as a column."""
    row_type: ClassVar[type | Mapping[str, type] | None] = None
    """A `TypedDict` of the columns that the sink reads, or one for each view by its name. The sink
    then gets only these and the key, as typed values."""

    config: dict[str, Any]
    """The values of the settings."""
    view: View
    """The view that the current call is about."""

    def open(self, context: Context) -> None:
        properties = self._properties().items()
        defaults = {name: schema["default"] for name, schema in properties if "default" in schema}
        self.config = defaults | context.config

    def checkpoint(self) -> None:
        """The host keeps it."""

    def reject(self, change: Change[Any], category: str, message: str) -> None:
        """Makes one change of the current call a dead letter; the others are still committed.
        Neither text may contain a row value."""
        exchanges.current().record_rejection()
        self._set_aside(change, category, message)

    def mark_handled(self) -> None:
        """Declares that the sink has dealt with its latest failed request, which then does not fail
        the write."""
        exchanges.current().forget_last_failure()
        # The host also watches for ignored failures.
        if "log" in host.present:
            host.get("log").emit("trace", "a failed request was handled", [("mz:handled", "")])

    def _set_aside(self, change: Change[Any], category: str, message: str) -> None:
        self.__rejections.append((change, category, message))

    def changes_of(self, row_type: type[Row], changes: list[Change[Any]]) -> list[Change[Row]]:
        """Returns `changes` if the current view is declared with `row_type`, and otherwise none."""
        return changes if self._row_type_of(self.view) is row_type else []

    def _row_type_of(self, view: View) -> type | None:
        declared, name = self.row_type, view.name
        if not isinstance(declared, Mapping):
            return declared
        # In a real target, `test` and `dev` put the name of their run before that of the view.
        return declared.get(name if name in declared else name.partition("_")[2])

    def _deliver(self, method: str, batch: Batch, changes: list[Change]) -> None:
        self.__rejections: list[tuple[Change, str, str]] = []
        if row_type := self._row_type_of(changes[0].view):
            batch._set_converters(changes[0].view, columns.converters(row_type))
        try:
            self._call(method, changes[0].view, changes)
            # Only now, because the retry of a failed call may deliver these rows.
            for rejection in self.__rejections:
                batch.reject(*rejection)
        finally:
            del self.__rejections

    def _properties(self) -> dict[str, Mapping[str, Any]]:
        properties: dict[str, Mapping[str, Any]] = {}
        for name, kind in self.settings.items():
            if isinstance(kind, Mapping):
                properties[name] = kind
            elif kind in JSON_TYPES:
                properties[name] = {"type": JSON_TYPES[kind]}
            else:
                types = ", ".join(known.__name__ for known in JSON_TYPES)
                raise TypeError(f"the setting {name} must be a JSON Schema or one of {types}")
        return properties

    def _schema(self, *methods: str) -> dict[str, Any]:
        """Also checks that the author has supplied a name and these methods."""
        if not hasattr(self, "name"):
            raise TypeError(f'the sink {type(self).__name__} has no name: add `name = "my-sink"`')
        for method in methods:
            if not callable(getattr(self, method, None)):
                raise TypeError(f"the sink {type(self).__name__} has no method {method}")
        for method in (*methods, "clear", "list", "create_target", "remove_target"):
            # Calling it would do nothing, and its rows would count as written.
            function = getattr(self, method, None)
            if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
                raise TypeError(f"{method} must not be async: a sink has no event loop")
        properties = self._properties()
        keywords: dict[str, Any] = {}
        if self.row_type is not None:
            keywords["mz:columns"] = columns.declaration(self.row_type)
        if self.typed_values or keywords:
            keywords["mz:typed-values"] = True
        if self.singleton_key:
            keywords["mz:singleton-key"] = True
        return {
            "type": "object",
            "properties": properties,
            "required": [name for name, schema in properties.items() if "default" not in schema],
            "additionalProperties": False,
        } | keywords

    def _call(self, method: str, view: View, *arguments: object) -> Any:
        """Calls a method of the author. Raises the error for what it raises or returns."""
        self.view = view
        with exchanges.tracked() as outcomes:
            try:
                result = getattr(self, method)(*arguments)
                _check(result, method)
            # A `sys.exit` in the sink is a bug like any other.
            except (Exception, SystemExit) as raised:
                report_traceback(raised)
                raise _error(raised, method, outcomes) from raised
        _check_requests(outcomes, method)
        return result


class KeyedSink(_SimpleSink):
    """A sink for a target that stores rows by key. Its guarantee is *leased*.

    Define `put(rows)` and `delete(keys)`. Each gets a list of `Change`s of one view, must be
    idempotent, and may return only when its change is applied. It may return an HTTP response or
    several, whose statuses are then checked.

    Optional: `clear(view)` deletes all rows of a view, and is called before each of its snapshots.
    It also gives retirement. `list(view, after, limit)` returns a `Page` of stored rows for `verify` and `test`.
    The page is empty if the view's table does not exist yet. `create_target(view)` creates that
    table unless it exists, before a worker's first write to it. `remove_target(view)` drops it, and
    retirement then calls this instead of `clear`.
    """

    put: Callable[..., object]
    delete: Callable[..., object]
    never_deletes: ClassVar[bool] = False
    """Whether a record stays in the target when its row leaves the view. Such a sink defines neither
    `delete` nor `clear`."""
    optional_exports: ClassVar[Mapping[str, tuple[str, ...]]] = {
        "read-back": ("list",),
        "retirement": ("clear",),
    }
    """The methods that the author must define for the interfaces that this class implements."""
    __created: frozenset[str] = frozenset()

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        if hasattr(cls, "remove_target"):
            cls.optional_exports = {**cls.optional_exports, "retirement": ("remove_target",)}

    def wait_for_record(self, change: Change[Any]) -> None:
        """Sets a row of `put` aside because the target has no record for it yet. A repair puts the
        row again once `list` shows that record."""
        self._set_aside(change, AWAITS_RECORD, "the target has no record for this row yet")

    def describe(self) -> Description:
        methods = ("put",) if self.never_deletes else ("put", "delete")
        schema = self._schema(*methods) | {"mz:leased": True}
        if self.never_deletes:
            if hasattr(self, "delete") or hasattr(self, "clear"):
                raise TypeError("a sink with never_deletes has neither `delete` nor `clear`")
            schema["mz:never-deletes"] = True
        if hasattr(self, "remove_target"):
            schema["mz:removes-target"] = True
        # Only `clear` can replace rows of another shape.
        if hasattr(self, "clear"):
            schema["mz:schema-changes"] = True
        return Description(self.name, self.version, "convergent", "upsert", True, schema)

    def open(self, context: Context) -> None:
        super().open(context)
        self._views = context.views
        self.__created = frozenset()
        for view in context.views:
            if not view.key:
                message = (
                    f"view `{view.name}` needs a key and the upsert envelope: set `source.key`"
                )
                raise Permanent("invalid-config", message)

    def write(self, batch: Batch, expected: str | None, next: str) -> None:
        for view in batch.snapshot_of:
            self.__ensure_target(view)
            if hasattr(self, "clear"):
                # `clear` may drop the table, for example to change its columns.
                self.__created -= {view.name}
                self._call("clear", view, view)
                self.__ensure_target(view)
            # Only the first attempt at the first snapshot is certain to find no older rows.
            elif batch.generation > 1 and not (self.config[OVERWRITE] or self.never_deletes):
                raise Permanent(
                    "snapshot-needs-clear",
                    f"view `{view.name}` needs a new snapshot, which would leave deleted rows in "
                    "the target: add `clear` to the sink, or empty the target and set "
                    f"`{OVERWRITE} = true` in `[sink]`",
                )
        for changes in _groups(batch):
            self.__ensure_target(changes[0].view)
            # Deletes come first, because a new row may take a unique value from a deleted one.
            for op in ("put",) if self.never_deletes else ("delete", "put"):
                if selected := [change for change in changes if change.op == op]:
                    self._deliver(op, batch, selected)

    def __ensure_target(self, view: View) -> None:
        """Creates the target on the first write, because commands that only read also open the sink."""
        if hasattr(self, "create_target") and view.name not in self.__created:
            self._call("create_target", view, view)
            self.__created |= {view.name}

    def rows(self, view: View, after: Any, limit: int) -> Page:
        return self._call("list", view, view, after, limit)

    def belongings(self) -> list[str]:
        return [f"rows of {view.name}" for view in self._views]

    def retire(self, expected: str, keep_data: bool) -> None:
        self.__created = frozenset()
        for view in () if keep_data else self._views:
            self._call("remove_target" if hasattr(self, "remove_target") else "clear", view, view)

    def _properties(self) -> dict[str, Mapping[str, Any]]:
        purpose = "Without `clear`, write a new snapshot over the old rows. Deleted rows remain."
        overwrite = {"type": "boolean", "default": False, "description": purpose}
        return super()._properties() | {OVERWRITE: overwrite}


class EventSink(_SimpleSink):
    """A sink for a target that takes events. Its guarantee is *at least once*.

    Define `send(events)`. It gets a list of `Change`s of one view, in order, and returns as
    `KeyedSink.put` does. A repeated event has the same `idempotency_key`. `resync` is true for
    the events of a resync.
    """

    send: Callable[..., object]
    previous_rows: ClassVar[bool] = False
    """Whether each event has a `transition`, with the rows before and after the change."""

    def describe(self) -> Description:
        schema = self._schema("send")
        if self.previous_rows:
            schema["mz:previous-rows"] = True
        return Description(self.name, self.version, "at-least-once", "upsert", False, schema)

    def write(self, batch: Batch, expected: str | None, next: str) -> None:
        for events in _groups(batch):
            self._deliver("send", batch, events)
            batch.acknowledge(events[0], len(events))


def _groups(batch: Batch) -> Iterator[list[Change]]:
    for changes in batch.chunks(MAX_BYTES):
        for start in range(0, len(changes), MAX_ROWS):
            yield changes[start : start + MAX_ROWS]


def _check(result: Any, method: str) -> None:
    """Finishes the work that a method has returned, and raises for the first failed response."""
    if inspect.isawaitable(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise Retryable(
            "request-open",
            f"{method} returned a coroutine that nothing awaits, so its rows were not written: a "
            "sink has no event loop, so use the library's synchronous client",
        )
    # Some responses are also iterators over their bodies.
    if hasattr(result, "headers"):
        if error := response_error(result):
            raise error
    elif hasattr(type(result), "add_done_callback"):
        _check(result.result(), method)
    elif hasattr(type(result), "successful"):
        _check(result.get(), method)
    elif callable(getattr(result, "wait", None)):
        _check(result.wait(), method)
    elif isinstance(result, Iterator | list | tuple | set | ValuesView):
        for item in result:
            _check(item, method)


def _check_requests(outcomes: exchanges.Outcomes, method: str) -> None:
    """Fails a call that has returned although its rows may not have arrived."""
    if outcomes.fatal:
        raise outcomes.fatal
    if outcomes.open:
        raise Retryable(
            "request-open",
            f"{method} returned while {outcomes.open} of its requests were still open: call "
            "`wait()` on each result of `http.start`, or return them",
        )
    if failure := outcomes.failure:
        # The host has refused the request, and would refuse a retry.
        if isinstance(failure, Permanent):
            raise failure
        raise Retryable(
            "request-failed",
            f"{method} returned although a request had failed and was not repeated successfully "
            f"({failure.message}): return the response, let the exception propagate, or call "
            "`self.mark_handled()` if you have dealt with it",
            retry_after_ms=failure.retry_after_ms,
        )
    if method in DELIVERING and (unread := outcomes.unread(method)):
        raise unread


def _error(raised: BaseException, method: str, outcomes: exchanges.Outcomes) -> SinkError:
    """Clients have exceptions of their own, so the outcomes of the requests decide. The host gives
    an `exception` after a 4xx response the code of that status."""
    error = raised if isinstance(raised, SinkError) else None
    error = error or outcomes.fatal or outcomes.refusal or outcomes.failure
    # A connection failure among the causes has been made good, or it would be in `outcomes`.
    if not error and (found := library_error(raised)) and not found.code.endswith("-sent"):
        error = found
    # The checkpoint is with the host and has not moved, so there is nothing to read back.
    if isinstance(error, Unknown):
        pause = error.retry_after_ms
        return Retryable(error.code, error.message, remedy=error.remedy, retry_after_ms=pause)
    return error or Permanent("exception", describe(raised, method))
