"""Starts every HTTP request of a sink, and tracks the outcomes of those in the current call.

The JavaScript and Rust SDKs have the same rule for a failure that was handled, which the section
"Failed requests" of `guest-sdk/README.md` states.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any, NamedTuple

from mz_sink import host
from mz_sink.errors import Permanent, Retryable, SinkError, Unknown
from mz_sink.http_errors import RETRYABLE_STATUSES, retry_after_ms, status_error
from mz_sink.unread import ReadMarker, needs_reading, resolve

REFUSALS: dict[str, Callable[[str], SinkError]] = {
    "denied": lambda text: Permanent("http-denied", text),
    "not-sent": lambda text: Retryable("not-sent", text),
    "maybe-sent": lambda text: Unknown("maybe-sent", text),
    "limit": lambda text: Retryable("http-limit", text),
    "invalid": lambda text: Permanent("invalid-request", text),
}
MAX_TIMEOUT_MS = 0xFFFF_FFFF


class Reply(NamedTuple):
    status: int
    headers: list[tuple[str, str]]
    body: bytes
    marker: ReadMarker | None = None
    """Present if the sink must read this response."""


class Failure:
    """A failed request. `body` is kept only after a server error."""

    def __init__(self, error: SinkError, body: bytes) -> None:
        self.error = error
        self.is_server_error = error.code.startswith("http-5")
        self.body = body if self.is_server_error else b""
        self.is_rejected = False

    @cached_property
    def words(self) -> set[bytes]:
        return set(re.findall(rb"[a-zA-Z0-9\x80-\xff]+", self.body))

    def is_part_of(self, whole: Failure) -> bool:
        """Whether the body is a part of the other's, whatever its format."""
        return len(self.body) < len(whole.body) and bool(self.words) and self.words <= whole.words


class Outcomes:
    """What has become of the requests of one call."""

    def __init__(self) -> None:
        self.open = 0
        """The number of requests that the sink has not waited for."""
        self.refusal: SinkError | None = None
        """Why the latest request can never be sent, if that is so."""
        self.fatal: SinkError | None = None
        """Why the call may have skipped requests, even if it returns."""
        self._failures: dict[tuple[str, str, bytes], Failure] = {}
        self._markers: dict[tuple[str, str, bytes], ReadMarker] = {}
        self._redirects: dict[object, list[ReadMarker]] = {}
        """The redirects that have not been followed, by their location."""

    @property
    def failure(self) -> SinkError | None:
        """The latest failure that the sink has not handled."""
        failures = list(reversed(self._failures.values()))
        rejections = sum(failure.is_rejected for failure in failures)
        for failure in failures:
            if not (rejections and failure.is_server_error):
                return failure.error
        if rejections == len(failures):
            return None
        unsplit = [
            whole for whole in failures if not any(part.is_part_of(whole) for part in failures)
        ]
        return unsplit[0].error if len(unsplit) > rejections else None

    def unread(self, sink_method: str) -> SinkError | None:
        """The error for the first response that the sink should have read."""
        errors = (marker.error(sink_method) for marker in self._markers.values())
        return next((error for error in errors if error), None)

    def record(self, method: str, url: str, body: bytes, outcome: Reply | SinkError) -> None:
        self.refusal = outcome if isinstance(outcome, Permanent) else None
        failure = _failure(method, url, outcome)
        marker = outcome.marker if isinstance(outcome, Reply) else None
        if not (failure or marker or self._failures or self._markers):
            return
        key = (method, url.removeprefix(origin(url)), hashlib.sha256(body).digest())
        self._failures.pop(key, None)
        if failure:
            self._failures[key] = Failure(failure, body)
        if self._redirects and (followed := self._redirects.get(resolve(url))):
            followed.pop().is_read = True
        self._markers.pop(key, None)
        if marker:
            self._markers[key] = marker
            if marker.location:
                self._redirects.setdefault(marker.location, []).append(marker)

    def record_rejection(self) -> None:
        """A row can make a server fail, and rejecting it is how the sink handles that response. The
        sink has also acted on the bodies that it has read."""
        for marker in self._markers.values():
            marker.is_read |= marker.is_body_read
        for failure in reversed(self._failures.values()):
            if failure.is_server_error and not failure.is_rejected:
                failure.is_rejected = True
                return

    def forget_last_failure(self) -> None:
        """Forgets the latest failure, unless the host has denied that request. Without such a
        failure, the latest unread response counts as read."""
        for key, failure in reversed(self._failures.items()):
            if not isinstance(failure.error, Permanent):
                del self._failures[key]
                return
        for marker in reversed(self._markers.values()):
            if not marker.is_read:
                marker.is_read = True
                return


_outcomes = Outcomes()
_in_flight: dict[Pending, None] = {}
"""Oldest first."""
_max_in_flight = 256
"""The default of `limits.http_exchanges`, until the host reports a lower limit."""


@contextmanager
def tracked() -> Iterator[Outcomes]:
    """Tracks the requests that are started in the block."""
    global _outcomes
    outer, _outcomes = _outcomes, Outcomes()
    try:
        yield _outcomes
    finally:
        _outcomes = outer


def current() -> Outcomes:
    return _outcomes


def abandon() -> None:
    """Forgets the requests in flight, which the host cancels at the end of each of its calls."""
    _in_flight.clear()


def refuse(error: Permanent) -> Permanent:
    """Records an error of the SDK's own for a request, because a library may discard it."""
    _outcomes.refusal = error
    return error


def fail_call(error: Permanent) -> Permanent:
    """Records an error that a library must not swallow, because its work is then left undone."""
    _outcomes.fatal = error
    return error


class Pending:
    """A started request. If too many are in flight, starting one first waits for the oldest."""

    def __init__(
        self,
        method: str,
        url: str,
        headers: list[tuple[str, str]],
        body: bytes,
        timeout: float | None,
    ) -> None:
        self._request = (method, url, body)
        self._outcomes = _outcomes
        self._outcome: Reply | SinkError | None = None
        self._is_awaited = False
        timeout_ms = None if timeout is None else round(min(max(1, timeout * 1000), MAX_TIMEOUT_MS))
        try:
            self._exchange = _start(method, url, headers, body, timeout_ms)
        except host.Refused as refused:
            error = REFUSALS[refused.tag](refused.text)
            self._outcomes.record(*self._request, error)
            raise error from None
        _in_flight[self] = None
        self._outcomes.open += 1

    def wait(self) -> Reply:
        """Raises a `SinkError` if there is no response."""
        if not self._is_awaited:
            self._is_awaited = True
            self._outcomes.open -= 1
        outcome = self.finish()
        if isinstance(outcome, SinkError):
            raise outcome
        return outcome

    def finish(self) -> Reply | SinkError:
        """Frees the host's exchange, and keeps its outcome for `wait`."""
        if self._outcome is None:
            _in_flight.pop(self, None)
            try:
                self._outcome = self._receive()
            except host.Refused as refused:
                self._outcome = REFUSALS[refused.tag](refused.text)
            self._outcomes.record(*self._request, self._outcome)
            del self._request, self._exchange
        return self._outcome

    def _receive(self) -> Reply:
        method, url, _ = self._request
        status, headers, body = self._exchange.wait()
        marker = ReadMarker(method, url, status, headers) if needs_reading(status) else None
        return Reply(status, headers, body, marker)


def _start(*request: Any) -> Any:
    global _max_in_flight
    while True:
        while len(_in_flight) >= _max_in_flight:
            next(iter(_in_flight)).finish()
        try:
            return host.get("http").start(*request)
        except host.Refused as refused:
            # The contract has one case for all limits, so only the text tells them apart.
            if refused.tag != "limit" or "http_exchanges" not in refused.text or not _in_flight:
                raise
            _max_in_flight = len(_in_flight)


def origin(url: str) -> str:
    """The part of a URL that a message may show. The rest may contain row values."""
    return "/".join(url.partition("?")[0].split("/", 3)[:3])


def _failure(method: str, url: str, outcome: Reply | SinkError) -> SinkError | None:
    if isinstance(outcome, SinkError):
        return outcome
    if outcome.status not in RETRYABLE_STATUSES and outcome.status < 500:
        return None
    pause = retry_after_ms({name.lower(): value for name, value in outcome.headers})
    server = origin(url).rpartition("@")[2]
    return status_error(outcome.status, f"{method} to {server}", pause)
