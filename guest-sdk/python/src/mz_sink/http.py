"""Outgoing HTTP requests, limited to what the operator granted. Used like `requests`.

When there is no answer, a `SinkError` is raised: `Retryable` if the request certainly did not
arrive, `Unknown` if it may have arrived.
"""

from __future__ import annotations

from base64 import b64encode
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any
from urllib.parse import urlencode

from mz_sink import exact_json, host
from mz_sink.errors import Permanent, Unknown
from mz_sink.exchanges import REFUSALS as REFUSALS
from mz_sink.exchanges import Outcomes, Pending, current, origin
from mz_sink.http_errors import HINTS as HINTS
from mz_sink.http_errors import retry_after_ms, status_error
from mz_sink.unread import watch

host.need("http")


class Headers(Mapping[str, str]):
    """Headers with names in upper or lower case. If a name occurs twice, the first value counts."""

    def __init__(self, pairs: Iterable[tuple[str, str]]) -> None:
        self._values: dict[str, str] = {}
        for name, value in pairs:
            self._values.setdefault(name.lower(), value)

    def __getitem__(self, name: str) -> str:
        return self._values[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)


class Response:
    def __init__(
        self, method: str, url: str, status: int, headers: list[tuple[str, str]], body: bytes
    ) -> None:
        self._method = method
        self._url = url
        self.status_code = status
        self.headers = Headers(headers)
        self.content = body

    @property
    def ok(self) -> bool:
        return 200 <= self.status_code < 300

    @property
    def text(self) -> str:
        return self.content.decode("utf-8", "replace")

    def json(self) -> Any:
        return exact_json.loads(self.content)

    @property
    def retry_after_ms(self) -> int | None:
        """How long the server asked the client to wait."""
        return retry_after_ms(self.headers)

    def raise_for_status(self, *accepted: int) -> Response:
        """Returns the response itself when the status is 2xx or one of these. Otherwise raises the
        error for that status."""
        status = self.status_code
        if self.ok or status in accepted:
            return self
        # Neither the path nor the body is shown, because both may contain row values.
        raise status_error(status, f"{self._method} to {origin(self._url)}", self.retry_after_ms)


class Exchange:
    """A request in flight."""

    def __init__(self, method: str, url: str, exchange: Pending) -> None:
        self._method = method
        self._url = url
        self._exchange = exchange

    def wait(self) -> Response:
        """Waits for the response."""
        reply = self._exchange.wait()
        response = Response(self._method, self._url, reply.status, reply.headers, reply.body)
        watch(response, reply.marker)
        return response


def start(
    method: str,
    url: str,
    *,
    params: Mapping[str, Any] | None = None,
    headers: Mapping[str, str] | None = None,
    data: str | bytes = b"",
    json: Any = None,
    timeout: float | None = None,
    auth: tuple[str, str] | None = None,
) -> Exchange:
    """Starts a request. Any number may be started: when the host's limit of requests in flight
    is reached, this first waits for the oldest. `timeout` is in seconds. `auth` is the user name
    and password for Basic authentication, either of which may be `{{secret:NAME}}`.

    The header `authorization: Bearer {{secret:NAME}}`, or the one that the operator has set for this
    secret, gets its value when the host sends the request. `{{sign:NAME}}` stands for the signature
    by a rule of the operator."""
    sent = dict(headers or {})
    if auth is not None:
        sent = {name: value for name, value in sent.items() if name.lower() != "authorization"}
        sent["authorization"] = _basic(auth)
    if params:
        url += ("&" if "?" in url else "?") + urlencode(params)
    if json is not None:
        data = exact_json.dumps(json, ensure_ascii=False)
        if not any(name.lower() == "content-type" for name in sent):
            sent["content-type"] = "application/json"
    # The runtime ends the component without a word when it is given another type.
    for what, text in (("method", method), ("URL", url), *((f"header {n}", sent[n]) for n in sent)):
        if not isinstance(text, str):
            raise TypeError(f"the {what} must be a str, not a {type(text).__name__}")
    body = data.encode() if isinstance(data, str) else bytes(data)
    return Exchange(method, url, Pending(method, url, list(sent.items()), body, timeout))


def _basic(auth: object) -> str:
    match auth:
        case (str(user), str(password)):
            return "Basic " + b64encode(f"{user}:{password}".encode()).decode()
    raise TypeError("auth must be a pair of strings: (user, password)")


def request(method: str, url: str, **options: Any) -> Response:
    """Sends a request and waits for its response. The options are those of `start`."""
    return start(method, url, **options).wait()


def get(url: str, **options: Any) -> Response:
    return request("GET", url, **options)


def post(url: str, **options: Any) -> Response:
    return request("POST", url, **options)


def put(url: str, **options: Any) -> Response:
    return request("PUT", url, **options)


def patch(url: str, **options: Any) -> Response:
    return request("PATCH", url, **options)


def delete(url: str, **options: Any) -> Response:
    return request("DELETE", url, **options)


def send_all(exchanges: Iterable[Exchange], in_flight: int = 8) -> Iterator[Response]:
    """Returns the responses in order. If a generator starts the exchanges, only some of them are in
    flight at the same time."""
    # An iterator that nobody runs sends nothing, so it counts as an open request until it starts.
    outcomes = current()
    outcomes.open += 1
    return _responses(exchanges, in_flight, outcomes)


def _responses(
    exchanges: Iterable[Exchange], in_flight: int, outcomes: Outcomes
) -> Iterator[Response]:
    outcomes.open -= 1
    started: deque[Exchange] = deque()
    for exchange in exchanges:
        started.append(exchange)
        if len(started) >= in_flight:
            yield started.popleft().wait()
    while started:
        yield started.popleft().wait()


class VersionedStore:
    """Compare-and-set over HTTP, for servers with `ETag` and `If-Match`. Each change names the
    version that the last response had. If somebody else has changed the target since then, nothing
    is changed and `Unknown` is raised. The host then reads the checkpoint back to find out who it
    was."""

    def __init__(self, url: str, *, headers: Mapping[str, str] | None = None) -> None:
        self._url = url
        self._headers = dict(headers or {})
        self._version: str | None = None

    def read(self, path: str = "") -> Response:
        """Reads `url + path`. A status of 404 is returned, not raised."""
        response = get(self._url + path, headers=self._headers).raise_for_status(404)
        self._version = _version_of(response)
        return response

    def change(self, method: str, path: str = "", **options: Any) -> Response:
        """Sends a change. The options are those of `start`."""
        condition = {"if-match": self._version} if self._version else {"if-none-match": "*"}
        headers = {**self._headers, **options.pop("headers", {}), **condition}
        response = request(method, self._url + path, headers=headers, **options)
        if response.raise_for_status(412).status_code == 412:
            # The host reads the checkpoint back and sees who changed it.
            raise Unknown(
                "overtaken", "another writer changed the target since its version was read"
            )
        self._version = _version_of(response)
        return response


def _version_of(response: Response) -> str | None:
    version = response.headers.get("etag")
    if version is None and response.status_code == 404:
        return None
    if version is None or version.startswith("W/"):
        raise Permanent(
            "no-version", "the server sends no strong ETag, so compare-and-set is not possible"
        )
    return version
