"""Sends the requests of `urllib`, `http.client`, `urllib3`, `requests` and `httpx` through the host.

The build installs the transports, so these libraries, and clients built on them, work unchanged.
The host handles TLS, proxies and compression.
"""

from __future__ import annotations

from collections.abc import Iterable

from mz_sink.import_hooks import Patch, when_imported
from mz_sink.transports.connection import patch_http_client, patch_requests, patch_urllib3
from mz_sink.transports.httpx_transport import patch_httpx

_PATCHES: dict[str, Patch] = {
    "http.client": patch_http_client,
    "urllib3": patch_urllib3,
    "requests": patch_requests,
    "httpx": patch_httpx,
    "httpx2": patch_httpx,
}
LIBRARIES = tuple(_PATCHES)
"""The libraries with a transport."""


def install(libraries: Iterable[str] | None = None) -> None:
    """Replaces the network layer of these libraries in the whole process; by default, of all.
    Call it in unit tests, so that `FakeHttp` answers their requests."""
    wanted = set(LIBRARIES if libraries is None else libraries)
    if unknown := wanted - set(LIBRARIES):
        raise ValueError(f"there is no transport for {min(unknown)}: choose from {LIBRARIES}")
    if "requests" in wanted:
        wanted.add("urllib3")
    for name in filter(wanted.__contains__, LIBRARIES):
        when_imported(name, _PATCHES[name])
