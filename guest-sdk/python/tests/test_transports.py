import unittest
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any
from unittest import mock

import certifi
import httpx
import requests
import urllib3

from mz_sink import Permanent, Retryable, SinkError, Unknown, host, transports
from mz_sink.compat import ssl
from mz_sink.http_errors import library_error
from mz_sink.testing import FakeHttp, Reply, Request, maybe_sent, not_sent
from mz_sink.transports import tls

transports.install()

URL = "https://127.0.0.1:1/canary?a=1"


def with_urllib(body: bytes) -> bytes:
    with urllib.request.urlopen(urllib.request.Request(URL, body, method="PUT")) as response:
        return response.read()


def with_requests(body: bytes) -> bytes:
    response = requests.put(URL, data=iter([body[:1], body[1:]]), timeout=5)
    response.raise_for_status()
    return response.content


def with_httpx(body: bytes) -> bytes:
    return httpx.put(URL, content=iter([body[:1], body[1:]])).raise_for_status().content


CLIENTS = (with_urllib, with_requests, with_httpx)


def failing(error: Exception) -> Callable[[Request], Reply]:
    def answer(_: Request) -> Reply:
        raise error

    return answer


class TransportTest(unittest.TestCase):
    def mapped(self, send: Callable[[bytes], Any]) -> SinkError:
        with self.assertRaises(Exception) as caught:
            send(b"row")
        error = library_error(caught.exception)
        assert error, repr(caught.exception)
        self.assertNotIn("canary", error.message)
        return error

    def test_bodies_arrive_unchanged_and_without_the_headers_of_the_host(self) -> None:
        for send in CLIENTS:
            with self.subTest(send.__name__):
                http = FakeHttp(lambda _: Reply(200, {"transfer-encoding": "chunked"}, b"\xfe\r\n"))
                self.assertEqual(send(b"\0\r\n\xff"), b"\xfe\r\n")
                [request] = http.requests
                self.assertEqual((request.method, request.url), ("PUT", URL))
                self.assertEqual(request.content, b"\0\r\n\xff")
                self.assertNotIn("accept-encoding", request.headers)

    def test_a_write_is_not_redirected_to_a_get(self) -> None:
        for send in CLIENTS:
            with self.subTest(send.__name__):
                http = FakeHttp(lambda _: Reply(302, {"location": URL}))
                error = self.mapped(send)
                self.assertEqual((type(error), error.code), (Permanent, "http-302"))
                self.assertEqual(len(http.requests), 1)

    def test_statuses_are_mapped_alike(self) -> None:
        for status, headers, kind, pause in (
            (400, {}, Permanent, None),
            (408, {}, Retryable, None),
            (425, {"retry-after": "soon"}, Retryable, None),
            (429, {"Retry-After": "2"}, Retryable, 2000),
            (503, {"retry-after": "3"}, Retryable, 3000),
        ):
            reply = Reply(status, headers, "canary")
            FakeHttp(lambda _, reply=reply: reply)
            for send in CLIENTS:
                with self.subTest(send.__name__, status=status):
                    error = self.mapped(send)
                    found = (type(error), error.code, error.retry_after_ms)
                    self.assertEqual(found, (kind, f"http-{status}", pause))

    def test_failures_are_mapped_alike(self) -> None:
        for failure, kind in ((not_sent(), Retryable), (maybe_sent(), Unknown)):
            FakeHttp(failing(failure))
            for send in CLIENTS:
                with self.subTest(send.__name__, kind=kind):
                    self.assertIsInstance(self.mapped(send), kind)

    def test_failures_are_the_exceptions_of_each_library(self) -> None:
        FakeHttp(failing(not_sent()))
        kinds = (urllib.error.URLError, requests.ConnectionError, httpx.ConnectError)
        for send, kind in zip(CLIENTS, kinds):
            self.assertRaises(kind, send, b"row")
        FakeHttp(failing(maybe_sent("no answer within 5s")))
        self.assertRaises(requests.Timeout, with_requests, b"row")
        self.assertRaises(httpx.TimeoutException, with_httpx, b"row")

    def test_a_bug_in_a_handler_is_not_taken_for_the_failure(self) -> None:
        FakeHttp(failing(not_sent()))
        with self.assertRaises(KeyError) as caught:
            try:
                with_requests(b"row")
            except requests.ConnectionError:
                raise KeyError("bug")
        self.assertIsNone(library_error(caught.exception))

    def test_sessions_redirects_and_retries_work(self) -> None:
        replies = [Reply(503), Reply(307, {"location": "/moved"}), Reply(200, body={"a": 1})]
        http = FakeHttp(lambda _: replies.pop(0) if replies else Reply(503))
        session = requests.Session()
        retry = urllib3.Retry(1, status_forcelist=[503])
        session.mount("https://", requests.adapters.HTTPAdapter(max_retries=retry))
        self.assertEqual(session.get(URL).json(), {"a": 1})
        self.assertEqual(http.requests[-1].url, "https://127.0.0.1:1/moved")
        self.assertIsInstance(self.mapped(lambda _: session.get(URL)), Retryable)

    def test_a_proxy_option_is_ignored(self) -> None:
        for url in (URL, URL.replace("https", "http")):
            http = FakeHttp(lambda _: Reply(200))
            requests.get(url, proxies={"all": "http://127.0.0.1:2"})
            self.assertEqual(http.requests[0].url, url)

    def test_stricter_tls_options_get_one_warning(self) -> None:
        def context(**settings: Any) -> Any:
            made = ssl.SSLContext()
            vars(made).update(settings)
            return made

        def pool(**options: Any) -> Callable[[], object]:
            return lambda: urllib3.PoolManager(**options).request("GET", URL)

        pinned: Any = ssl.create_default_context(cadata="-----BEGIN CERTIFICATE-----")
        FakeHttp(lambda _: Reply(200))
        log = mock.Mock()
        self.enterContext(mock.patch.dict(host.present, log=log))
        for verify in (True, False, certifi.where()):
            self.assertTrue(requests.get(URL, verify=verify).ok)
        log.emit.assert_not_called()
        for send, says in (
            (lambda: requests.get(URL, verify="ca.pem"), "`ca_file`"),
            (lambda: requests.get(URL, cert="client.pem"), "`client_cert_file`"),
            (lambda: httpx.get(URL, verify=pinned), "`ca_file`"),
            (lambda: urllib.request.urlopen(URL, context=pinned), "`ca_file`"),
            (pool(assert_fingerprint="00"), "pinned"),
            (pool(assert_hostname="other"), "pinned"),
            (pool(ssl_minimum_version=ssl.TLSVersion.TLSv1_3), "TLS 1.3"),
            (pool(ssl_context=context(minimum_version=ssl.TLSVersion.TLSv1_3)), "TLS 1.3"),
            (pool(ssl_context=context(verify_flags=0xC)), "revocation"),
        ):
            tls._warn_once.cache_clear()
            log.reset_mock()
            send()
            send()
            log.emit.assert_called_once()
            self.assertIn(says, log.emit.call_args.args[1])

    def test_an_aws_signature_with_a_placeholder_is_left_to_the_host(self) -> None:
        http = FakeHttp(lambda _: Reply(200))
        headers = {
            "Authorization": "AWS4-HMAC-SHA256 Credential={{sign:aws}}/20260101/a, Signature=0",
            "X-Amz-Date": "20260101T000000Z",
            "X-Amz-Content-SHA256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
            "X-Amz-Trailer": "x-amz-checksum-crc32",
            "Content-Encoding": "gzip,aws-chunked",
        }
        body = b"3\r\nrow\r\n0\r\nx-amz-checksum-crc32:AA==\r\n\r\n"
        httpx.put(URL, headers=headers, content=body)
        headers["Authorization"] = headers["Authorization"].replace("{{sign:aws}}", "KEY")
        httpx.put(URL, headers=headers, content=body)
        delegated, unchanged = http.requests
        del delegated.headers["accept"], delegated.headers["user-agent"]
        expected = {
            "authorization": "{{sign:aws}}",
            "content-encoding": "gzip",
            "x-amz-checksum-crc32": "AA==",
        }
        self.assertEqual((delegated.headers, delegated.content), (expected, b"row"))
        self.assertEqual((unchanged.content, len(unchanged.headers)), (body, 7))

    def test_an_unknown_library_is_refused(self) -> None:
        self.assertRaisesRegex(
            ValueError, "no transport for aiohttp", transports.install, ["aiohttp"]
        )
