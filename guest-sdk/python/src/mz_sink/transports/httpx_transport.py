"""The transport for `httpx` and its fork `httpx2`. `AsyncClient` has none: there is no event loop."""

from __future__ import annotations

import os
from types import ModuleType
from typing import Any

from mz_sink.errors import SinkError
from mz_sink.transports import tls
from mz_sink.transports.exchange import is_timeout, send, watch_responses

MARKER = "mz_marker"
"""The extension of a response that holds its `ReadMarker`."""


def patch_httpx(httpx: ModuleType) -> None:
    """Changes `HTTPTransport` in place, because clients and libraries have imported it by name."""

    def initialize(self: Any, verify: Any = True, cert: Any = None, *_: Any, **__: Any) -> None:
        paths = [verify] if isinstance(verify, str | os.PathLike) else []
        self._tls = {"context": verify, "ca_locations": paths, "client_certificate": cert}

    def handle_request(self: Any, request: Any) -> Any:
        if request.url.scheme == "https":
            tls.check(**self._tls)
        timeout = request.extensions.get("timeout", {}).get("read")
        url = str(request.url.copy_with(userinfo=b"", fragment=None))
        try:
            reply = send(
                request.method, url, request.headers.multi_items(), request.read(), timeout
            )
        except SinkError as error:
            if is_timeout(error):
                raise httpx.ReadTimeout(error.message) from error
            kind = httpx.ReadError if error.code == "maybe-sent" else httpx.ConnectError
            raise kind(error.message) from error
        headers = [(name.encode(), value.encode()) for name, value in reply.headers]
        return httpx.Response(
            reply.status,
            headers=headers,
            stream=httpx.ByteStream(reply.body),
            extensions={MARKER: reply.marker},
        )

    transport = httpx.HTTPTransport
    transport.handle_request = handle_request
    transport.__enter__ = lambda self: self
    transport.__init__ = initialize
    transport.__exit__ = transport.close = lambda *_, **__: None
    watch_responses(httpx.Client, "send", lambda response: response.extensions.get(MARKER))
