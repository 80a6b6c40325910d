import unittest

from mz_sink.testing import FakeHttp, OpenSink, Reply, Request, put, remove, view
from sink import Sink

ITEMS = view("items", {"id": "int64", "price": "numeric"}, key=["id"])


class SinkTest(unittest.TestCase):
    def test_a_batch_is_stored_with_its_checkpoint_last(self) -> None:
        changes: list[str] = []

        def answer(request: Request) -> Reply:
            if request.method == "GET":
                return Reply(404)
            changes.append(request.text)
            return Reply(204, {"etag": f'"{len(changes)}"'})

        FakeHttp(answer)
        sink = OpenSink(Sink, [ITEMS], {"url": "http://127.0.0.1:7070", "store": "test"})
        sink.write([put({"id": 1, "price": "1.50"}), remove({"id": 2})], next="checkpoint 1")
        expected = [
            r'{"set":{"items/[\"1\"]":{"id":1,"price":"1.50"},"items/[\"2\"]":null}}',
            '{"set": {"checkpoint": "checkpoint 1"}}',
        ]
        self.assertEqual(changes, expected)
