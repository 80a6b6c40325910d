"""Tracks the responses that report undelivered rows, until the sink has read them.

The JavaScript SDK has the same rule, which the section "Unread responses" of `guest-sdk/README.md`
states.
"""

from __future__ import annotations

from functools import cache
from typing import Any
from urllib.parse import urljoin, urlsplit

from mz_sink.errors import Permanent
from mz_sink.http_errors import RETRYABLE_STATUSES, status_error

MULTI_STATUS = 207
STATUS_MEMBERS = frozenset(["status", "status_code", "code"])
BODY_MEMBERS = frozenset(
    ["content", "data", "iter_bytes", "iter_content", "read", "read1", "readinto", "readline"]
)
"""In each supported library, the other accessors of a body use one of these."""
EXPLAINED_BY_BODY = (MULTI_STATUS, 404, 409)
"""A sink that reads the body of these has read the response. It may read any other body only to
discard it."""


def needs_reading(status: int) -> bool:
    """Whether a response may report undelivered rows, and is not a failure that is retried."""
    return status == MULTI_STATUS or (300 <= status < 500 and status not in RETRYABLE_STATUSES)


class ReadMarker:
    """Whether the sink has read a response. The objects that represent that response share it."""

    def __init__(self, method: str, url: str, status: int, headers: list[tuple[str, str]]) -> None:
        self.is_read = False
        self.is_body_read = False
        self._method = method
        self._status = status
        location = next((value for name, value in headers if name.lower() == "location"), None)
        is_redirect = 300 <= status < 400
        self.location = resolve(location, url) if location and is_redirect else None
        """Where a redirect leads, as `resolve` returns it."""

    def record_access(self, attribute: str) -> None:
        if attribute in BODY_MEMBERS:
            self.is_body_read = True
            self.is_read |= self._status in EXPLAINED_BY_BODY
        elif attribute in STATUS_MEMBERS:
            self.is_read |= self._status != MULTI_STATUS

    def error(self, sink_method: str) -> Permanent | None:
        """The error if the response is still unread. Its code is that of a returned response."""
        is_delete = sink_method == "delete" or self._method == "DELETE"
        if self.is_read or (is_delete and self._status in (404, 410)):
            return None
        request = f"a request of {sink_method}"
        if self._status == MULTI_STATUS:
            return Permanent(
                "http-207",
                f"{request} got status 207, so the target may have refused some rows: read the "
                "body of the response, and reject those rows or raise",
            )
        error = status_error(self._status, request, None)
        return Permanent(
            error.code,
            f"{error.message}; the sink ignored that response, so if it is expected, check its "
            "status or call `self.mark_handled()`",
        )


def resolve(url: str, base: str = "") -> tuple[object, ...] | None:
    """The parts of an absolute URL in a form that can be compared, or None if it is invalid."""
    try:
        parts = urlsplit(urljoin(base, url))
        port = parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        return None
    return parts.scheme, parts.hostname, port, parts.path or "/", parts.query


def watch(response: Any, marker: ReadMarker | None) -> None:
    """Notices from now on whether `response` is read. What a library has read so far does not count,
    so each of its layers calls this before it returns the response."""
    if marker is None:
        return
    marker.is_read = marker.is_body_read = False
    if marker_of(response) is None:
        vars(response)["_mz_marker"] = marker
        response.__class__ = _watched_class(response.__class__)


def marker_of(response: object) -> ReadMarker | None:
    return getattr(response, "_mz_marker", None)


@cache
def _watched_class(base: Any) -> Any:
    def get_attribute(response: object, name: str) -> object:
        # A copy of the response may have no marker.
        if marker := base.__getattribute__(response, "__dict__").get("_mz_marker"):
            marker.record_access(name)
        return base.__getattribute__(response, name)

    return type(base)(base.__name__, (base,), {"__getattribute__": get_attribute})
