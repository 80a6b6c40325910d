"""Sends the requests of `urllib`, `http.client`, `urllib3`, `requests` and `httpx` through the host.

The build installs the transports that a sink needs, so these libraries, and clients built on them,
work unchanged. The host handles TLS, proxies and compression, and their options here are ignored.
"""

from __future__ import annotations

import importlib
import importlib.util
from collections.abc import Iterable

LIBRARIES = ("http.client", "urllib3", "requests", "httpx", "httpx2")
"""The libraries with a transport. Later ones are built on earlier ones."""


def install(libraries: Iterable[str] | None = None) -> None:
    """Replaces the network layer of these libraries in the whole process; by default, of all that
    are installed. Call it in unit tests, so that `FakeHttp` answers their requests."""
    wanted = set(filter(importlib.util.find_spec, LIBRARIES) if libraries is None else libraries)
    if unknown := wanted - set(LIBRARIES):
        raise ValueError(f"there is no transport for {min(unknown)}: choose from {LIBRARIES}")
    for name in filter(wanted.__contains__, LIBRARIES):
        # Imported on demand, because `http.client` alone adds a megabyte to a component.
        if name.startswith("httpx"):
            from mz_sink.transports.httpx_transport import patch_httpx

            patch_httpx(importlib.import_module(name))
        else:
            from mz_sink.transports.connection import PATCHES

            PATCHES[name]()
