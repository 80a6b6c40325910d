"""The transport for `http.client`, and for `urllib`, `urllib3` and `requests`, which build on it.

Only the socket is replaced. So redirects, retries, cookies and errors remain the library's own.
"""

from __future__ import annotations

import http.client
import importlib
import io
from collections.abc import Callable
from typing import Any

from mz_sink.errors import SinkError
from mz_sink.transports.exchange import is_timeout, send


class HostSocket:
    """Collects one HTTP/1.1 request, and returns the host's response to it."""

    def __init__(self, connection: Any) -> None:
        name = f"[{connection.host}]" if ":" in connection.host else connection.host
        self._origin = f"{connection.scheme}://{name}:{connection.port}"
        self._request = io.BytesIO()
        self._response: bytes | None = None
        self.settimeout(connection.timeout)

    def settimeout(self, timeout: object) -> None:
        # Each library has its own marker for the default.
        self._timeout = timeout if isinstance(timeout, int | float) else None

    def sendall(self, data: bytes) -> None:
        self._request.write(data)

    def exchange(self) -> bytes:
        """Sends the request, once. Raises an `OSError` whose cause is a `SinkError`."""
        if self._response is None:
            method, target, headers, body = _parse(self._request)
            try:
                reply = send(method, self._origin + target, headers, body, self._timeout)
            except SinkError as error:
                kind = TimeoutError if is_timeout(error) else ConnectionError
                raise kind(error.message) from error
            lines = [f"HTTP/1.1 {reply.status} {http.client.responses.get(reply.status, '')}"]
            # The library must not try to reuse this socket. The host keeps connections open.
            lines += ["connection: close", *(f"{name}: {value}" for name, value in reply.headers)]
            self._response = "\r\n".join([*lines, "", ""]).encode() + reply.body
        return self._response

    def makefile(self, mode: str) -> io.BytesIO:
        return io.BytesIO(self.exchange())

    def close(self) -> None:
        self._request.close()


def _parse(request: io.BytesIO) -> tuple[str, str, list[tuple[str, str]], bytes]:
    request.seek(0)
    method, target, _ = request.readline().decode("latin-1").split(" ")
    headers = []
    while line := request.readline().decode("latin-1").rstrip("\r\n"):
        name, _, value = line.partition(":")
        headers.append((name, value.strip()))
    if not any(name.lower() == "transfer-encoding" for name, _ in headers):
        return method, target, headers, request.read()
    chunks = []
    while size := int(request.readline(), 16):
        chunks.append(request.read(size))
        request.readline()
    return method, target, headers, b"".join(chunks)


class HTTPConnection(http.client.HTTPConnection):
    scheme = "http"
    sock: Any

    def connect(self) -> None:
        self.sock = HostSocket(self)

    def request(self, *arguments: Any, **options: Any) -> None:
        super().request(*arguments, **options)
        # `urllib` turns failures into `URLError` only while it sends.
        try:
            self.sock.exchange()
        except OSError:
            self.close()
            raise


class HTTPSConnection(HTTPConnection):
    scheme = "https"
    default_port = 443

    def __init__(
        self, host: str, port: int | None = None, *, timeout: float | None = None, **_tls: Any
    ) -> None:
        super().__init__(host, port, timeout)


def patch_http_client() -> None:
    # Without `ssl` the last two do not exist, and `urllib` then does not know the scheme.
    vars(http.client).update(
        HTTPConnection=HTTPConnection,
        HTTPSConnection=HTTPSConnection,
        _create_https_context=lambda version: None,
    )


def patch_urllib3() -> None:
    import urllib3

    class Connection(urllib3.connection.HTTPConnection):
        scheme = "http"

        def connect(self) -> None:
            self.sock: Any = HostSocket(self)

    class SecureConnection(Connection):
        scheme = "https"
        default_port = 443

        def __init__(self, host: str, port: int, *, timeout: Any = None, **_tls: Any) -> None:
            super().__init__(host, port, timeout=timeout)

        def connect(self) -> None:
            super().connect()
            # The host verifies certificates.
            self.is_verified = True

    urllib3.HTTPConnectionPool.ConnectionCls = Connection
    urllib3.HTTPSConnectionPool.ConnectionCls = SecureConnection


def patch_requests() -> None:
    patch_urllib3()
    # Not an import statement, so that type checkers need no stubs for it.
    adapters = importlib.import_module("requests.adapters")
    # It would look for the file of CA certificates.
    adapters.HTTPAdapter.cert_verify = lambda *_, **__: None


PATCHES: dict[str, Callable[[], None]] = {
    "http.client": patch_http_client,
    "urllib3": patch_urllib3,
    "requests": patch_requests,
}
