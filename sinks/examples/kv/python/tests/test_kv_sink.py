import json
import re
import unittest
from urllib.parse import unquote

from kv_sink import KvSink
from mz_sink import Conflict, Unknown
from mz_sink.testing import FakeHttp, OpenSink, Reply, Request, maybe_sent, put, remove, view

ITEMS = view("items", {"id": "int64", "price": "numeric", "weight": "float64"}, key=["id"])
OLD = view("items/old", {"a": "text", "b": "boolean"}, key=["a", "b"])
CONFIG = {"url": "http://127.0.0.1:7070", "store": "shop one"}
PATH = "http://127.0.0.1:7070/stores/shop%20one"

VALUE = re.compile(r'"(?:[^"\\]|\\.)*": ?(\{[^{}]*\}|"(?:[^"\\]|\\.)*"|null)')


class Store:
    """The store in memory. Values stay the texts that they are."""

    def __init__(self) -> None:
        self.items: dict[str, str] = {}
        self.version = 0
        self.before = self.after = lambda: None
        FakeHttp(self._answer)

    def change(self, text: str) -> None:
        change = json.loads(text)
        texts = VALUE.findall(text[text.find('"set"') + 6 :])
        for key in list(self.items):
            if key.startswith(tuple(change.get("delete_prefix", []))):
                del self.items[key]
        self.items.update(zip(change.get("set", {}), texts))
        self.items = {key: text for key, text in self.items.items() if text != "null"}
        self.version += 1

    def _answer(self, request: Request) -> Reply:
        if not request.url.startswith(PATH):
            return Reply(404)
        if request.method == "GET":
            value = self.items.get(unquote(request.url[len(PATH) + 1 :]))
            return Reply(404 if value is None else 200, self._tag(), value or "")
        self.before()
        expected = {"if-match": f'"{self.version}"'} if self.version else {"if-none-match": "*"}
        if not expected.items() <= request.headers.items():
            return Reply(412, self._tag())
        if len(request.content) > 4 << 20:
            return Reply(413)
        self.change(request.text)
        self.after()
        return Reply(204, self._tag())

    def _tag(self) -> dict[str, str]:
        return {"etag": f'"{self.version}"'} if self.version else {}


class KvSinkTest(unittest.TestCase):
    def setUp(self) -> None:
        self.store = Store()

    def open(self) -> OpenSink:
        return OpenSink(KvSink, [ITEMS, OLD], CONFIG)

    def test_rows_are_stored_exactly_and_go_when_they_are_deleted(self) -> None:
        sink = self.open()
        sink.write(
            [
                put({"id": 2**53 + 1, "price": "1.50", "weight": -0.0}),
                put({"id": 2, "weight": float("nan")}),
                put({"a": 'x"', "b": True}, view="items/old"),
            ]
        )
        sink.write([remove({"id": 2})], next="second")
        expected = {
            'items/["9007199254740993"]': '{"id":"9007199254740993","price":"1.50","weight":-0.0}',
            'items/old/["x\\"","t"]': '{"a":"x\\"","b":true}',
            "checkpoint": '"second"',
        }
        self.assertEqual(self.store.items, expected)

    def test_a_snapshot_replaces_its_own_view(self) -> None:
        sink = self.open()
        sink.write([put({"id": 1}), put({"a": "x", "b": False}, view="items/old")])
        sink.write([put({"id": 2})], snapshot_of=["items"])
        expected = {"checkpoint", 'items/["2"]', 'items/old/["x","f"]'}
        self.assertEqual(set(self.store.items), expected)

    def test_a_worker_that_was_overtaken_changes_nothing(self) -> None:
        older, newer = self.open(), self.open()
        newer.write([put({"id": 1})], next="of the newer")
        with self.assertRaises(Conflict) as raised:
            older.write([put({"id": 2})])
        self.assertEqual(raised.exception.found, "of the newer")

        # In the middle of a write as well.
        def overtake() -> None:
            self.store.before = lambda: None
            self.store.change('{"set":{"checkpoint":"third"}}')

        self.store.before = overtake
        with self.assertRaises(Unknown):
            newer.write([put({"id": 3})])
        self.assertEqual(newer.checkpoint(), "third")
        self.assertEqual(set(self.store.items), {"checkpoint", 'items/["1"]'})

    def test_a_lost_answer_is_unknown_and_the_next_write_sees_what_was_stored(self) -> None:
        sink = self.open()

        def lose() -> None:
            self.store.after = lambda: None
            raise maybe_sent()

        self.store.after = lose
        with self.assertRaises(Unknown):
            sink.write([put({"id": 1})], next="lost")
        self.assertIsNone(sink.checkpoint())
        sink.write([put({"id": 1})], next="again")
        self.assertEqual(sink.reopen(), "again")

    def test_a_row_that_is_too_large_is_refused_and_its_older_value_goes(self) -> None:
        sink = self.open()
        sink.write([put({"id": 1}), put({"id": 2, "price": "2"})])
        rejected = sink.write([put({"id": 1}), put({"id": 2, "price": "9" * 300_000})])
        self.assertEqual([(each.row, each.category) for each in rejected], [(1, "too-large")])
        self.assertEqual(set(self.store.items), {'items/["1"]', "checkpoint"})


if __name__ == "__main__":
    unittest.main()
