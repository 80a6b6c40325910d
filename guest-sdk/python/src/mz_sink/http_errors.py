"""Converts the responses and exceptions of HTTP libraries to the contract's errors.

The libraries are recognised by their attributes, so none of them is imported. Their messages are
never used, because they quote URLs, which may contain row values.
"""

from __future__ import annotations

import re
from typing import Any

from mz_sink.errors import MISTAKES, Permanent, Retryable, SinkError

HINTS = {
    401: ": check the secret",
    403: ": the credentials do not allow this",
    413: ": send smaller requests",
}
RETRYABLE_STATUSES = (408, 425, 429)
AWS_THROTTLING = re.compile("Throttl|ThroughputExceeded|RequestLimitExceeded")
"""AWS reports these error codes with status 400."""


def status_error(status: int, subject: str, pause_ms: int | None) -> SinkError:
    """The error for a status other than 2xx. `subject` names the request."""
    hint = HINTS.get(status, ": redirects are not followed" if 300 <= status < 400 else "")
    kind = Retryable if status >= 500 or status in RETRYABLE_STATUSES else Permanent
    message = f"{subject} failed with status {status}{hint}"
    return kind(f"http-{status}", message, retry_after_ms=pause_ms)


def retry_after_ms(headers: Any) -> int | None:
    """The pause that a response asks for. The host rewrites dates as seconds."""
    for name, factor in (("retry-after-ms", 1), ("retry-after", 1000)):
        if (value := str(headers.get(name, ""))).isdecimal():
            return int(value) * factor
    return None


def response_error(response: object) -> SinkError | None:
    """The error for a response of any library; None for 2xx, and for what is not a response."""
    status = getattr(response, "status_code", None) or getattr(response, "status", None)
    headers = getattr(response, "headers", None)
    if not isinstance(status, int) or not hasattr(headers, "get") or 200 <= status < 300:
        return None
    return status_error(status, "a request", retry_after_ms(headers))


def library_error(raised: BaseException) -> SinkError | None:
    """The error for an exception that a failed request has caused, however often it was wrapped."""
    seen: list[BaseException] = []
    error: BaseException | None = raised
    # A bug in an exception handler must not pass for the failure that it was handling.
    while error is not None and error not in seen and not isinstance(error, MISTAKES):
        if isinstance(error, SinkError):
            return error if seen and _is_from_library(seen[-1]) else None
        response = getattr(error, "response", None)
        details = response.get("Error") if isinstance(response, dict) else None
        if isinstance(details, dict) and AWS_THROTTLING.search(str(details.get("Code"))):
            return Retryable("throttled", "a request was throttled")
        if found := response_error(response) or response_error(error):
            return found
        if type(error).__name__ == "ResponseError" and _is_from_library(error):
            return Retryable("http-retries", "urllib3 gave up after repeated error responses")
        seen.append(error)
        error = error.__cause__ or error.__context__
    return None


def _is_from_library(error: BaseException) -> bool:
    """Whether a transport may have raised this."""
    package = type(error).__module__.partition(".")[0]
    return type(error) in (ConnectionError, TimeoutError) or package in (
        "httpx",
        "httpx2",
        "urllib3",
    )
