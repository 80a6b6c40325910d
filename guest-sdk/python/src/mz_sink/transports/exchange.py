"""One request and its response, for all transports."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any

from mz_sink.errors import Permanent, SinkError
from mz_sink.exchanges import Pending, Reply, refuse
from mz_sink.transports.aws import delegate_signing
from mz_sink.unread import ReadMarker, watch

HOST_HEADERS = frozenset(
    [
        "accept-encoding",
        "connection",
        "content-length",
        "expect",
        "host",
        "keep-alive",
        "te",
        "transfer-encoding",
    ]
)
"""Headers that libraries add by themselves, and that only the host may set."""
FRAMING_HEADERS = ("connection", "content-length", "transfer-encoding")


def send(
    method: str, url: str, headers: Iterable[tuple[str, str]], body: bytes, timeout: float | None
) -> Reply:
    """Raises a `SinkError` if there is no response. `timeout` is in seconds."""
    sent = [(name, value) for name, value in headers if name.lower() not in HOST_HEADERS]
    sent, body = delegate_signing(sent, body)
    status, received, content, marker = Pending(method, url, sent, body, timeout).wait()
    if status in (301, 302) and method not in ("GET", "HEAD"):
        # Libraries would follow with a GET, and report success although nothing was written.
        message = f"a {method} request was redirected; correct its URL"
        raise refuse(Permanent(f"http-{status}", message))
    if method != "HEAD":
        # The host has already decoded the body.
        received = [header for header in received if header[0].lower() not in FRAMING_HEADERS]
        received.append(("content-length", str(len(content))))
    return Reply(status, received, content, marker)


def watch_responses(owner: type, method: str, find: Callable[[Any], ReadMarker | None]) -> None:
    """Watches the responses that a method of a library returns. `find` returns the marker of one."""
    real = getattr(owner, method)

    @wraps(real)
    def watching(*arguments: Any, **options: Any) -> Any:
        response = real(*arguments, **options)
        watch(response, find(response))
        return response

    setattr(owner, method, watching)


def is_timeout(error: SinkError) -> bool:
    """The contract has no separate case for a timeout, so only its text tells."""
    return error.code == "maybe-sent" and error.message.startswith("no answer within")
