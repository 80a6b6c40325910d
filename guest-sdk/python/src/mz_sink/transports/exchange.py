"""One request and its response, for all transports."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from mz_sink import host
from mz_sink.errors import Permanent, SinkError
from mz_sink.http import REFUSALS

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
MAX_TIMEOUT_MS = 0xFFFF_FFFF


class Reply(NamedTuple):
    status: int
    headers: list[tuple[str, str]]
    body: bytes


def send(
    method: str, url: str, headers: Iterable[tuple[str, str]], body: bytes, timeout: float | None
) -> Reply:
    """Raises a `SinkError` if there is no response. `timeout` is in seconds."""
    sent = [(name, value) for name, value in headers if name.lower() not in HOST_HEADERS]
    timeout_ms = None if timeout is None else round(min(max(1, timeout * 1000), MAX_TIMEOUT_MS))
    try:
        status, received, content = (
            host.get("http").start(method, url, sent, body, timeout_ms).wait()
        )
    except host.Refused as refused:
        raise REFUSALS[refused.tag](refused.text) from None
    if status in (301, 302) and method not in ("GET", "HEAD"):
        # Libraries would follow with a GET, and report success although nothing was written.
        raise Permanent(f"http-{status}", f"a {method} request was redirected; correct its URL")
    if method != "HEAD":
        # The host has already decoded the body.
        received = [header for header in received if header[0].lower() not in FRAMING_HEADERS]
        received.append(("content-length", str(len(content))))
    return Reply(status, received, content)


def is_timeout(error: SinkError) -> bool:
    """The contract has no separate case for a timeout, so only its text tells."""
    return error.code == "maybe-sent" and error.message.startswith("no answer within")
