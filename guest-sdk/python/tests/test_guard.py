"""The short form fails a call whose rows may not have arrived, and classifies what it raises."""

import asyncio
import unittest
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, ClassVar
from unittest import mock

from mz_sink import Change, EventSink, Permanent, Retryable, SinkError, exchanges, host, http
from mz_sink.compat import threads
from mz_sink.testing import (
    FakeHttp,
    OpenSink,
    Rejected,
    Reply,
    Request,
    log,
    maybe_sent,
    not_sent,
    put,
    view,
)

URL = "http://127.0.0.1:1/canary"


def write(action: Callable[[Any, list[Change]], object], *outcomes: int | Exception) -> Any:
    """Sends two events with `action`. Its requests get these outcomes, in order."""
    remaining = list(outcomes)

    def respond(_: Request) -> Reply:
        if isinstance(outcome := remaining.pop(0), Exception):
            raise outcome
        return Reply(outcome, {"Retry-After": "2"})

    FakeHttp(respond)
    sink = type("Events", (EventSink,), {"name": "events", "send": action})
    opened = OpenSink(sink, [view("items", {"id": "int64"}, key=["id"])])
    return opened.write([put({"id": 1}), put({"id": 2})])


def ignoring(*requests: tuple[str, str, str]) -> Callable[..., None]:
    def send(*_: object) -> None:
        for method, url, body in requests:
            with suppress(SinkError):
                http.request(method, url, data=body)

    return send


class VendorError(Exception):
    """Like the exceptions of many clients, it does not carry the response."""


def vendor_client(*_: object) -> None:
    ignoring(("POST", URL, "a"))()
    raise VendorError("canary")


class GuardTest(unittest.TestCase):
    def assert_fails(self, kind: type[SinkError], code: str, *arguments: Any) -> SinkError:
        with self.assertRaises(kind) as caught:
            write(*arguments)
        self.assertEqual(caught.exception.code, code)
        self.assertNotIn("canary", caught.exception.message)
        return caught.exception

    def test_an_ignored_failure_fails_the_write(self) -> None:
        for outcome in (429, 500, 503, maybe_sent(), not_sent()):
            with self.subTest(outcome):
                send = ignoring(("POST", URL, "a"))
                error = self.assert_fails(Retryable, "request-failed", send, outcome)
                self.assertEqual(error.retry_after_ms, 2000 if isinstance(outcome, int) else None)

    def test_only_the_same_request_makes_a_failure_good(self) -> None:
        first = ("POST", URL, "a")
        for retry in (first, ("POST", URL.replace(":1", ":2"), "a")):
            self.assertEqual(write(ignoring(first, retry), 503, 200), [])
        self.assert_fails(Permanent, "http-404", ignoring(first, first), 503, 404)
        for other in (("PUT", URL, "a"), ("POST", f"{URL}?b", "a"), ("POST", URL, "b")):
            self.assert_fails(Retryable, "request-failed", ignoring(first, other), 503, 200)
        self.assert_fails(Retryable, "request-failed", ignoring(first, first), 200, 503)

    def test_an_open_request_fails_the_write(self) -> None:
        def forget(*_: object) -> None:
            http.start("POST", URL)

        error = self.assert_fails(Retryable, "request-open", forget, 200)
        self.assertIn("call `wait()`", error.message)

    def test_a_returned_coroutine_fails_the_write(self) -> None:
        async def generator() -> Any:
            yield

        for send in (
            lambda *_: asyncio.sleep(0),
            lambda *_: [asyncio.sleep(0)],
            lambda *_: generator(),
        ):
            error = self.assert_fails(Retryable, "request-open", send)
            self.assertIn("returned a coroutine", error.message)

    def test_a_swallowed_wait_for_a_background_thread_fails_the_write(self) -> None:
        def flush(*_: object) -> None:
            with suppress(Exception):
                lock = threads.Lock()
                self.assertEqual([lock.acquire(), lock.acquire(timeout=0)], [True, False])
                lock.acquire()

        self.assert_fails(Permanent, "not-there", flush)

    def test_a_returned_future_is_checked(self) -> None:
        future: Future[None] = Future()
        future.set_exception(VendorError())
        self.assert_fails(Permanent, "exception", lambda *_: [future])

    def test_an_exception_of_a_client_is_classified_by_its_request(self) -> None:
        for outcome, kind, code in (
            (503, Retryable, "http-503"),
            (429, Retryable, "http-429"),
            (maybe_sent(), Retryable, "maybe-sent"),
            (host.Refused("denied", "header"), Permanent, "http-denied"),
            # The host changes this code to `http-400`.
            (400, Permanent, "exception"),
            (200, Permanent, "exception"),
        ):
            with self.subTest(outcome):
                self.assert_fails(kind, code, vendor_client, outcome)

    def test_the_message_of_an_exception_goes_only_to_the_traceback_line(self) -> None:
        log.lines.clear()
        self.assert_fails(Permanent, "exception", vendor_client, 200)
        [(level, text, fields)] = log.lines
        self.assertEqual((level, fields), ("trace", {"mz:traceback": ""}))
        self.assertRegex(text, r"(?s)^VendorError: canary\nTraceback.*in vendor_client")

    def test_a_single_row_can_be_rejected(self) -> None:
        rejected = write(lambda sink, events: sink.reject(events[1], "invalid", "too long"))
        self.assertEqual(rejected, [Rejected(1, "invalid", "too long")])


class LimitedHttp:
    """Refuses a fourth request in flight, as the host does with `http_exchanges = 3`."""

    def __init__(self) -> None:
        self.in_flight = self.refusals = 0

    def start(self, method: str, url: str, headers: object, body: bytes, timeout: object) -> Any:
        if self.in_flight == 3:
            self.refusals += 1
            raise host.Refused("limit", "exceeds `limits.http_exchanges`")
        self.in_flight += 1

        def wait() -> object:
            self.in_flight -= 1
            return 200, [], body

        return mock.Mock(wait=wait)


class QueueTest(unittest.TestCase):
    def test_requests_beyond_the_limit_wait_for_earlier_ones(self) -> None:
        limited = LimitedHttp()
        self.enterContext(mock.patch.dict(host.present, http=limited))
        self.enterContext(mock.patch.object(exchanges, "_max_in_flight", 256))
        started = [http.start("POST", URL, data=str(number)) for number in range(20)]
        self.assertEqual([int(each.wait().text) for each in started], list(range(20)))
        self.assertEqual((limited.in_flight, limited.refusals), (0, 1))


class Refusals(unittest.TestCase):
    def test_a_swallowed_denial_stops_the_sink(self) -> None:
        with self.assertRaisesRegex(Permanent, "not granted"):
            write(ignoring(("POST", URL, "a")), host.Refused("denied", "not granted"))

    def test_an_ignored_timeout_status_is_retried(self) -> None:
        for status in (408, 425):
            self.assertRaises(Retryable, write, ignoring(("POST", URL, "a")), status)

    def test_the_values_of_a_dictionary_are_checked(self) -> None:
        self.assertRaises(Permanent, write, lambda *_: {1: http.post(URL)}.values(), 400)

    def test_rejecting_a_row_handles_a_server_error_but_not_throttling(self) -> None:
        def send(sink: Any, events: list[Change]) -> None:
            http.post(URL)
            sink.reject(events[0], "poison", "it fails")

        self.assertEqual(len(write(send, 500)), 1)
        self.assertRaises(Retryable, write, send, 429)

    def test_aws_throttling_is_retried(self) -> None:
        class ClientError(Exception):
            response: ClassVar = {"Error": {"Code": "ProvisionedThroughputExceededException"}}

        with self.assertRaisesRegex(Retryable, "throttled"):
            write(mock.Mock(side_effect=ClientError))
