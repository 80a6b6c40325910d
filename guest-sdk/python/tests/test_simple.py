import asyncio
import hashlib
import unittest
from decimal import Decimal
from typing import Any

import urllib3

from mz_sink import Change, EventSink, KeyedSink, Page, Permanent, Retryable, View, http
from mz_sink.calls import Calls
from mz_sink.testing import FakeHttp, OpenSink, Reply, maybe_sent, put, remove, view

ITEMS = view("items", {"id": "int64", "price": "numeric"}, key=["id"])
NOTES = view("notes", {"id": "int64", "text": "text"}, key=["id"])
calls: list[tuple[str, str, Any]] = []


class Recorder(KeyedSink):
    name = "recorder"
    settings = {"url": str, "size": {"type": "integer", "default": 3}}  # noqa: RUF012

    def put(self, rows: list[Change]) -> Any:
        calls.append(("put", self.view.name, rows))

    def delete(self, keys: list[Change]) -> None:
        calls.append(("delete", self.view.name, keys))


class Clearing(Recorder):
    def clear(self, view: View) -> None:
        calls.append(("clear", view.name, self.config))

    def list(self, view: View, after: str | None, limit: int) -> Page:
        return Page('[{"id":2}]') if after == "next" else Page([{"id": 1}], "next")


class Events(EventSink):
    name = "events"

    def send(self, events: list[Change]) -> None:
        calls.append(("send", self.view.name, events))


def failing_with(action: Any) -> OpenSink:
    return OpenSink(type("Failing", (Recorder,), {"put": lambda _, rows: action(rows)}), [ITEMS])


class SimpleSinkTest(unittest.TestCase):
    def setUp(self) -> None:
        calls.clear()

    def test_the_description_asks_the_host_to_keep_the_checkpoint(self) -> None:
        schema = Calls(Recorder).description.config
        self.assertEqual((schema["mz:leased"], schema["required"]), (True, ["url"]))
        self.assertEqual(list(schema["properties"]), ["url", "size", "overwrite_on_snapshot"])
        self.assertNotIn("mz:schema-changes", schema)
        self.assertTrue(Calls(Clearing).description.config["mz:schema-changes"])
        self.assertNotIn("mz:singleton-key", schema)
        constant = type("Constant", (Clearing,), {"singleton_key": True})
        self.assertTrue(Calls(constant).description.config["mz:singleton-key"])
        events = Calls(Events).description
        self.assertEqual((events.guarantee, events.netted), ("at-least-once", False))
        self.assertIsNone(OpenSink(Recorder, [ITEMS]).committed)

    def test_an_incomplete_sink_is_refused(self) -> None:
        for members, says in (
            ({}, "has no name"),
            ({"name": "a", "send": asyncio.sleep}, "send must not be async"),
            ({"name": "a"}, "has no method send"),
            ({"name": "a", "send": print, "settings": {"url": "text"}}, "the setting url"),
        ):
            self.assertRaisesRegex(TypeError, says, Calls, type("A", (EventSink,), members))
        with self.assertRaisesRegex(Permanent, "needs a key"):
            OpenSink(Recorder, [view("log", {"line": "text"})])

    def test_rows_have_a_stable_id_and_exact_values(self) -> None:
        changes = [put({"id": 2**53 + 1, "price": "1.50"}), remove({"id": 2})]
        OpenSink(Recorder, [ITEMS]).write(changes)
        (_, _, [key]), (_, _, [row]) = calls
        self.assertEqual((key.key, key.id), (["2"], hashlib.sha256(b'["2"]').hexdigest()))
        self.assertEqual(row.row, {"id": 2**53 + 1, "price": Decimal("1.50")})
        self.assertEqual(row.json_row, {"id": "9007199254740993", "price": "1.50"})

    def test_a_call_has_one_view_at_most_1000_rows_and_about_a_mebibyte(self) -> None:
        small = [put({"id": n}) for n in range(2001)]
        large = [put({"id": n, "text": "x" * 400_000}, view="notes") for n in range(3)]
        OpenSink(Recorder, [ITEMS, NOTES]).write(small + large)
        sizes = [(name, len(rows)) for _, name, rows in calls]
        expected = [("items", 1000), ("items", 1000), ("items", 1), ("notes", 2), ("notes", 1)]
        self.assertEqual(sizes, expected)

    def test_clear_precedes_every_snapshot(self) -> None:
        sink = OpenSink(Clearing, [ITEMS], {"url": "u"})
        sink.write([put({"id": 1})], snapshot_of=["items"])
        sink.write([], snapshot_of=["items"])
        self.assertEqual([call for call, _, _ in calls], ["clear", "put", "clear"])
        self.assertEqual(calls[0][2], {"url": "u", "size": 3, "overwrite_on_snapshot": False})

    def test_without_clear_a_second_snapshot_needs_the_setting(self) -> None:
        sink = OpenSink(Recorder, [ITEMS])
        sink.write([put({"id": 1})], snapshot_of=["items"])
        with self.assertRaisesRegex(Permanent, "add `clear`.*overwrite_on_snapshot") as caught:
            sink.write([put({"id": 1})], snapshot_of=["items"])
        self.assertEqual((caught.exception.code, len(calls)), ("snapshot-needs-clear", 1))
        sink = OpenSink(Recorder, [ITEMS], {"overwrite_on_snapshot": True})
        for _ in range(2):
            sink.write([put({"id": 1})], snapshot_of=["items"])
        self.assertEqual(len(calls), 3)

    def test_list_gives_read_back(self) -> None:
        self.assertEqual(OpenSink(Clearing, [ITEMS]).rows(), [{"id": 1}, {"id": 2}])
        self.assertEqual(Calls(Recorder).missing("read-back"), ["list"])

    def test_clear_gives_retirement(self) -> None:
        sink = OpenSink(Clearing, [ITEMS])
        self.assertEqual(sink.belongings(), ["rows of items"])
        sink.retire(keep_data=True)
        self.assertEqual(calls, [])
        sink.retire()
        self.assertEqual([call[:2] for call in calls], [("clear", "items")])
        self.assertEqual(Calls(Recorder).missing("retirement"), ["clear"])

    def test_events_keep_their_order_and_have_distinct_idempotency_keys(self) -> None:
        OpenSink(Events, [ITEMS]).write([put({"id": 1}), remove({"id": 1}), put({"id": 1})])
        [(_, _, events)] = calls
        self.assertEqual([event.op for event in events], ["put", "delete", "put"])
        self.assertEqual(len({event.idempotency_key for event in events}), 3)

    def test_returned_responses_are_checked(self) -> None:
        FakeHttp(lambda request: Reply(int(request.url[-3:]), {"retry-after": "1"}))

        def post(status: int) -> http.Response:
            return http.post(f"http://127.0.0.1:1/{status}")

        failing_with(lambda _: post(204)).write([put({"id": 1})])
        for action, kind, code in (
            (lambda _: post(404), Permanent, "http-404"),
            (lambda _: http.start("POST", "http://127.0.0.1:1/409"), Permanent, "http-409"),
            (lambda _: urllib3.HTTPResponse(b"", {"retry-after": "1"}, 503), Retryable, "http-503"),
            (lambda _: [post(200), post(429)], Retryable, "http-429"),
            (lambda rows: (post(500) for _ in rows), Retryable, "http-500"),
        ):
            with self.assertRaises(kind) as caught:
                failing_with(action).write([put({"id": 1})])
            self.assertEqual((caught.exception.code, caught.exception.retry_after_ms), (code, 1000))

    def test_a_lost_response_is_retryable(self) -> None:
        def lose(_: object) -> Reply:
            raise maybe_sent()

        FakeHttp(lose)
        with self.assertRaises(Retryable):
            failing_with(lambda _: http.post("http://127.0.0.1:1")).write([put({"id": 1})])

    def test_exceptions_stop_the_sink_and_do_not_show_row_values(self) -> None:
        for action, kind, says in (
            (lambda rows: int(rows[0].json), Permanent, "put raised ValueError"),
            (lambda rows: {}[rows[0].key_text], Permanent, "put raised KeyError"),
            (lambda rows: rows[0].nope, Permanent, "put raised AttributeError"),
            (lambda rows: getattr(rows, rows[0].json), Permanent, "put raised AttributeError"),
        ):
            with self.assertRaisesRegex(kind, says) as caught:
                failing_with(action).write([put({"id": 7654321})])
            self.assertNotIn("7654321", caught.exception.message)
