"""The short form fails a write whose responses the sink has ignored, with every HTTP library."""

import unittest
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPConnection
from typing import Any

import httpx
import requests
import urllib3

from mz_sink import Change, EventSink, KeyedSink, Permanent, Retryable, http, transports
from mz_sink.testing import FakeHttp, OpenSink, Reply, put, remove, view

transports.install()

URL = "http://127.0.0.1:1/canary"
Method = Callable[..., object]


def with_http_client() -> Any:
    connection = HTTPConnection("127.0.0.1", 1)
    connection.request("POST", "/canary")
    return connection.getresponse()


CLIENTS: dict[str, tuple[Callable[[], Any], str, Callable[[Any], object]]] = {
    "mz_sink": (lambda: http.post(URL), "status_code", lambda response: response.json()),
    "requests": (lambda: requests.post(URL), "status_code", lambda response: response.json()),
    "httpx": (lambda: httpx.post(URL), "status_code", lambda response: response.json()),
    "urllib3": (lambda: urllib3.request("POST", URL), "status", lambda response: response.json()),
    "http.client": (with_http_client, "status", lambda response: response.read()),
}
"""For each library: a request, the attribute with its status, and a function that reads its body."""


def discarding(*steps: Callable[..., object]) -> Method:
    """A method that passes the result of each step to the next, and returns nothing."""

    def method(*_: object) -> None:
        result = steps[0]()
        for step in steps[1:]:
            result = step(result)

    return method


def write(statuses: list[int], **methods: Method) -> FakeHttp:
    """Writes a snapshot with these methods. Requests get these statuses, and then 200."""
    remaining = list(statuses)
    fake = FakeHttp(
        lambda _: Reply(remaining.pop(0) if remaining else 200, {"location": "/moved"}, "{}")
    )
    if "send" in methods:
        sink = type("Events", (EventSink,), {"name": "events"} | methods)
    else:
        idle = {"name": "keyed", "put": lambda *_: None, "delete": lambda *_: None}
        sink = type("Keyed", (KeyedSink,), idle | methods)
    opened = OpenSink(sink, [view("items", {"id": "int64"}, key=["id"])])
    opened.write([put({"id": 1})], snapshot_of=["items"])
    if "delete" in methods:
        opened.write([remove({"id": 1})])
    return fake


class UnreadTest(unittest.TestCase):
    def assert_stops(self, statuses: list[int], **methods: Method) -> None:
        with self.assertRaises(Permanent) as caught:
            write(statuses, **methods)
        self.assertEqual(caught.exception.code, f"http-{statuses[-1]}")
        self.assertNotIn("canary", caught.exception.message)

    def test_an_ignored_response_stops_put_delete_and_send(self) -> None:
        for name, (post, _, _) in CLIENTS.items():
            for method in ("put", "delete", "send"):
                for status in (300, 401, 409, 422):
                    with self.subTest(library=name, method=method, status=status):
                        self.assert_stops([status], **{method: discarding(post)})

    def test_reading_only_the_body_is_not_enough(self) -> None:
        for name, (post, _, read) in CLIENTS.items():
            with self.subTest(name):
                self.assert_stops([422], put=discarding(post, read))

    def test_a_sink_that_rejects_a_row_after_reading_a_body_goes_on(self) -> None:
        def rejecting(request: Method) -> Method:
            def method(sink: KeyedSink, rows: list[Change]) -> None:
                request()
                sink.reject(rows[0], "bad-value", "it is refused")

            return method

        for name, (post, _, read) in CLIENTS.items():
            with self.subTest(name):
                write([400], put=rejecting(discarding(post, read)))
                self.assert_stops([400], put=rejecting(post))

    def test_a_response_that_is_never_fetched_is_unread(self) -> None:
        self.assert_stops([401], put=lambda *_: HTTPConnection("127.0.0.1", 1).request("PUT", "/"))

    def test_one_unread_response_among_many_stops_the_write(self) -> None:
        def send(*_: object) -> None:
            responses = list(http.send_all(http.start("POST", URL, data=body) for body in "abcd"))
            self.assertEqual(responses[0].status_code, 409)

        self.assert_stops([409, 200, 422], send=send)

    def test_an_iterator_of_requests_must_be_run_or_returned(self) -> None:
        def send_all(*_: object) -> object:
            return http.send_all(http.start("POST", URL, data=body) for body in "ab")

        write([], put=send_all)
        with self.assertRaises(Retryable) as caught:
            write([], put=discarding(send_all))
        self.assertEqual(caught.exception.code, "request-open")

    def test_a_sink_that_reads_a_409_or_404_goes_on(self) -> None:
        def with_urllib(*_: object) -> None:
            with suppress(urllib.error.HTTPError):
                urllib.request.urlopen(URL, b"")

        def handling(sink: KeyedSink, _: object) -> None:
            requests.post(URL)
            sink.mark_handled()

        methods = [
            with_urllib,
            handling,
            lambda *_: requests.post(URL).ok,
            lambda *_: bool(requests.post(URL)),
            lambda *_: httpx.post(URL).is_success,
            discarding(lambda: http.post(URL).raise_for_status(404, 409)),
        ]
        for post, status, read in CLIENTS.values():
            methods.append(discarding(post, read))
            methods.append(lambda *_, post=post, status=status: getattr(post(), status))
        for method in methods:
            write([404], put=method)
            write([409], put=method)

    def test_an_ignored_404_or_410_counts_as_done_only_for_a_delete(self) -> None:
        for status in (404, 410):
            write([status], delete=discarding(lambda: requests.post(URL)))
            write([status], send=discarding(lambda: requests.delete(URL)))
            self.assert_stops([status], put=discarding(lambda: requests.post(URL)))

    def test_create_target_and_clear_may_ignore_a_response(self) -> None:
        post = discarding(lambda: requests.post(URL))
        fake = write([409, 404, 409], create_target=post, clear=post, put=post)
        self.assertEqual(len(fake.requests), 4)

    def test_only_the_last_response_to_a_redirected_request_counts(self) -> None:
        for post in (
            lambda: requests.post(URL),
            lambda: httpx.post(URL, follow_redirects=True),
            lambda: urllib3.request("POST", URL),
            lambda: http.post("http://127.0.0.1:1" + http.post(URL).headers["location"]),
        ):
            write([308], put=discarding(post))
            self.assert_stops([308, 401], put=discarding(post))

    def test_a_redirect_that_is_not_followed_stops_the_write(self) -> None:
        def swallowing(*_: object) -> None:
            with suppress(requests.RequestException):
                requests.post(URL)

        self.assert_stops([301], put=swallowing)
        for post in (
            lambda: requests.post(URL, allow_redirects=False),
            lambda: httpx.post(URL),
            lambda: http.post(URL),
        ):
            self.assert_stops([308], put=discarding(post))

    def test_only_the_last_response_to_a_repeated_request_counts(self) -> None:
        retry = urllib3.Retry(1, status_forcelist=[409, 503], allowed_methods=None)
        for post in (
            lambda: urllib3.request("POST", URL, retries=retry),
            lambda: [http.post(URL), http.post(URL)],
        ):
            for first in (409, 503):
                write([first], put=discarding(post))
                self.assert_stops([first, 401], put=discarding(post))

    def test_a_207_stops_the_write_unless_the_sink_has_read_its_body(self) -> None:
        for name, (post, _, read) in CLIENTS.items():
            with self.subTest(name):
                self.assert_stops([207], send=discarding(post))
                self.assert_stops([207], send=lambda *_, post=post: post())
                write([207], send=discarding(post, read))
