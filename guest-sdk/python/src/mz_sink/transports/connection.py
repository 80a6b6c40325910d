"""The transport for `http.client`, and for `urllib`, `urllib3` and `requests`, which build on it.

Only the socket is replaced. So redirects, retries, cookies and errors remain the library's own.
"""

from __future__ import annotations

import io
from collections.abc import Callable
from types import ModuleType
from typing import Any

from mz_sink.errors import SinkError
from mz_sink.transports import tls
from mz_sink.transports.exchange import is_timeout, send, watch_responses
from mz_sink.transports.framing import Headers, read_chunks, read_headers
from mz_sink.unread import ReadMarker, marker_of, watch


class HostSocket:
    """Collects one HTTP/1.1 request, and returns the host's response to it."""

    def __init__(self, connection: Any, scheme: str) -> None:
        # With a proxy, the connection's own address is the proxy's.
        host = (connection._tunnel_host or connection.host).strip("[]")
        port = connection._tunnel_port if connection._tunnel_host else connection.port
        self._origin = f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}"
        self._request = io.BytesIO()
        self._response: bytes | None = None
        self.marker: ReadMarker | None = None
        self.settimeout(connection.timeout)

    def settimeout(self, timeout: object) -> None:
        # Each library has its own marker for the default.
        self._timeout = timeout if isinstance(timeout, int | float) else None

    def sendall(self, data: bytes) -> None:
        self._request.write(data)

    def exchange(self) -> bytes:
        """Sends the request, once. Raises an `OSError` whose cause is a `SinkError`."""
        # Not at the top, because it adds a megabyte to components that do not use it.
        from http.client import responses

        if self._response is None:
            method, target, headers, body = _parse(self._request)
            url = self._origin + target if target.startswith("/") else target
            try:
                reply = send(method, url, headers, body, self._timeout)
            except SinkError as error:
                kind = TimeoutError if is_timeout(error) else ConnectionError
                raise kind(error.message) from error
            self.marker = reply.marker
            lines = [f"HTTP/1.1 {reply.status} {responses.get(reply.status, '')}"]
            # The library must not try to reuse this socket. The host keeps connections open.
            lines += ["connection: close", *(f"{name}: {value}" for name, value in reply.headers)]
            self._response = "\r\n".join([*lines, "", ""]).encode() + reply.body
        return self._response

    def makefile(self, mode: str) -> io.BytesIO:
        return io.BytesIO(self.exchange())

    def close(self) -> None:
        self._request.close()


def _parse(request: io.BytesIO) -> tuple[str, str, Headers, bytes]:
    request.seek(0)
    method, target, _ = request.readline().decode("latin-1").split(" ")
    headers = read_headers(request)
    is_chunked = any(name.lower() == "transfer-encoding" for name, _ in headers)
    return method, target, headers, read_chunks(request) if is_chunked else request.read()


def _connect(connection: Any) -> None:
    connection.sock = HostSocket(connection, "http")


def patch_http_client(client: ModuleType) -> None:
    """Like the other patches, changes the classes in place, because libraries subclass them."""
    real_request: Callable[..., None] = client.HTTPConnection.request
    real_getresponse: Callable[..., Any] = client.HTTPConnection.getresponse

    def request(connection: Any, *arguments: Any, **options: Any) -> None:
        real_request(connection, *arguments, **options)
        # `urllib` turns failures into `URLError` only while it sends.
        try:
            connection.sock.exchange()
        except OSError:
            connection.close()
            raise

    def getresponse(connection: Any) -> Any:
        # The original closes the connection, which then forgets its socket.
        socket = connection.sock
        response = real_getresponse(connection)
        watch(response, getattr(socket, "marker", None))
        return response

    def connect_securely(connection: Any) -> None:
        tls.check(connection._context)
        connection.sock = HostSocket(connection, "https")

    client.HTTPConnection.request = request
    client.HTTPConnection.getresponse = getresponse
    client.HTTPConnection.connect = _connect
    client.HTTPSConnection.connect = connect_securely


def patch_urllib3(urllib3: ModuleType) -> None:
    def connect_securely(connection: Any) -> None:
        option = vars(connection).get
        names = {option("assert_hostname"), option("server_hostname")}
        other_names = names - {None, True, False, connection.host, connection._tunnel_host}
        tls.check(
            option("ssl_context"),
            ca_locations=map(option, ("ca_certs", "ca_cert_dir", "ca_cert_data")),
            client_certificate=option("cert_file"),
            pins_identity=option("assert_fingerprint") or other_names,
            minimum_version=option("ssl_minimum_version"),
        )
        connection.sock = HostSocket(connection, "https")
        # The host verifies certificates.
        connection.is_verified = True

    urllib3.connection.HTTPConnection.connect = _connect
    urllib3.connection.HTTPSConnection.connect = connect_securely
    # After `Expect: 100-continue`, botocore polls for an early response. There never is one.
    urllib3.util.wait_for_read = lambda *_, **__: False
    for owner in (urllib3.HTTPConnectionPool, urllib3.PoolManager):
        watch_responses(owner, "urlopen", lambda response: marker_of(response._original_response))


def patch_requests(requests: ModuleType) -> None:
    # The original fails with a less helpful error if it cannot find the files.
    def cert_verify(_: object, conn: object, url: str, verify: object, cert: object) -> None:
        if url.lower().startswith("https"):
            custom = [] if isinstance(verify, bool) else [verify]
            tls.check(ca_locations=custom, client_certificate=cert)

    requests.adapters.HTTPAdapter.cert_verify = cert_verify
    watch_responses(requests.Session, "send", lambda response: marker_of(response.raw))
