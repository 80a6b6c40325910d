"""How a sink reports failures, and how other exceptions are converted."""

from __future__ import annotations

import math
import traceback
from contextlib import suppress
from typing import Any, NoReturn

from mz_sink import host

MESSAGE = 600
"""The maximum length of a message for the host, in characters. The host cuts messages at 2 KiB."""
CAUSES = 3
"""The maximum number of causes that are shown in addition to the exception itself."""
FRAMES = 3
"""The maximum number of functions that are shown for an unexpected exception."""
TRACEBACK_BYTES = 8000
"""The host accepts 8 KiB."""
TRACEBACK_FRAMES = 30
CALLS_WITH_ROWS = ("write", "rows", "put", "delete", "clear", "send", "list")
"""The messages of exceptions in these calls can quote row values."""

MISTAKES = (TypeError, AttributeError, NameError, LookupError, ImportError, SyntaxError)
"""What Python raises for bugs in the code. A retry does not help."""


class SinkError(Exception):
    """A failure that the host understands. Raise one of the subclasses below."""

    kind = "unknown"

    def __init__(
        self,
        code: str,
        message: str,
        *,
        remedy: str | None = None,
        retry_after_ms: int | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        """Stable and machine-readable, lower-case-with-dashes, for example `rate-limited`."""
        self.message = message
        """What happened. It must never contain row values or secrets."""
        self.remedy = remedy
        """What the operator should do. It is shown as `help:`, and must not quote the target."""
        self.retry_after_ms = retry_after_ms
        """How long the target asked the client to wait."""


class Retryable(SinkError):
    """Nothing was committed, and a retry may succeed."""

    kind = "retryable"


class Permanent(SinkError):
    """Nothing was committed, and a retry cannot succeed: the host stops."""

    kind = "permanent"


class Unknown(SinkError):
    """The batch may have been committed: the host reads the checkpoint back."""

    kind = "unknown"


class Conflict(SinkError):
    """The stored checkpoint is not the expected one."""

    kind = "conflict"

    def __init__(self, found: str | None) -> None:
        super().__init__("conflict", "the stored checkpoint is not the expected one")
        self.found = found


def no_sockets(*_: Any, **__: Any) -> NoReturn:
    """The host denies sockets too, but its error does not say what to use instead."""
    raise Permanent(
        "not-there",
        "a sink has no sockets, so event loops and some libraries do not work: use `mz_sink.http`, "
        "urllib, requests or httpx",
    )


def sink_error(raised: BaseException, call: str) -> SinkError:
    """Converts anything that was raised in `call` into the error that the host gets."""
    if isinstance(raised, Conflict):
        return Conflict(raised.found if isinstance(raised.found, str) else None)
    if isinstance(raised, SinkError):
        message, pause = cut(str(raised.message), MESSAGE), raised.retry_after_ms
        remedy = cut(str(raised.remedy), MESSAGE) if raised.remedy else None
        code = cut(str(raised.code), 64)
        return type_of(raised.kind)(code, message, remedy=remedy, retry_after_ms=whole(pause))
    # Before `write`, nothing can have been committed. During `write`, nobody knows.
    if call in ("write", "retire"):
        kind: type[SinkError] = Unknown
    else:
        kind = Permanent if isinstance(raised, MISTAKES) else Retryable
    return kind("exception", describe(raised, call))


def type_of(kind: str) -> type[SinkError]:
    return {"retryable": Retryable, "permanent": Permanent}.get(kind, Unknown)


def describe(raised: BaseException, call: str) -> str:
    """Returns a short text for anything that was raised, without row values."""
    if call in CALLS_WITH_ROWS:
        return (
            f"{call} raised {cut(type(raised).__name__, 100)}{place(raised)}; its message may "
            "quote rows, so it is not logged"
        )
    try:
        told: list[BaseException] = []
        error: BaseException | None = raised
        while error is not None and error not in told and len(told) <= CAUSES:
            told.append(error)
            error = error.__cause__
        parts = [f"{type(error).__name__}: {cut(str(error), MESSAGE)}" for error in told]
        return cut(f"{call} raised {', because of '.join(parts)}", MESSAGE) + place(raised)
    except Exception:
        return f"{call} raised something that cannot be read"


def report_traceback(raised: BaseException) -> None:
    """Sends the message and traceback in a line that the host shows only for invented rows."""
    if "log" not in host.present or isinstance(raised, SinkError):
        return
    # For example, `__str__` may raise, or memory may have run out.
    with suppress(Exception):
        head = f"{type(raised).__name__}: {cut(str(raised), MESSAGE)}\n"
        parts = traceback.format_exception(raised, limit=-TRACEBACK_FRAMES)
        text = "".join(cut(part.rstrip(), MESSAGE) + "\n" for part in parts).rstrip()
        tail = text.encode()[len(head.encode()) - TRACEBACK_BYTES :].decode(errors="ignore")
        host.get("log").emit("trace", head + tail, [("mz:traceback", "")])


def report_remedy(error: SinkError) -> None:
    """Sends the remedy of the error that the call is about to return."""
    if error.remedy and "log" in host.present:
        host.get("log").emit("trace", "", [("mz:remedy", error.remedy)])


def place(raised: BaseException) -> str:
    """The innermost functions and the sink's own method, with their lines."""
    frames = [
        f"{frame.f_code.co_name}, line {line}"
        for frame, line in traceback.walk_tb(raised.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith("mz_sink.")
    ]
    del frames[1 : 1 - FRAMES]
    return f" (in {cut(' < '.join(reversed(frames)), 200)})" if frames else ""


def cut(text: str, length: int) -> str:
    """Returns at most `length` characters, without any that UTF-8 cannot encode."""
    short = text[:length].encode("utf-8", "replace").decode("utf-8")
    return short if len(text) <= length else short[:-1] + "…"


def whole(pause: object) -> int | None:
    """A pause that the contract can hold; None for what is no number."""
    if not isinstance(pause, int | float) or not math.isfinite(pause):
        return None
    return min(max(int(pause), 0), 0xFFFF_FFFF)
