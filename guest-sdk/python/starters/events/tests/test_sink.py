import unittest

from mz_sink.testing import FakeHttp, OpenSink, Reply, Request, put, view
from sink import Sink

ITEMS = view("items", {"id": "int32", "name": "text"}, key=["id"])


class SinkTest(unittest.TestCase):
    def test_a_change_is_sent_to_the_receiver(self) -> None:
        bodies: list[str] = []

        def respond(request: Request) -> Reply:
            bodies.append(request.text)
            return Reply(204)

        FakeHttp(respond)
        sink = OpenSink(Sink, [ITEMS], {"url": "http://127.0.0.1:7070/test"})
        sink.write([put({"id": 1, "name": "tea"})])
        self.assertEqual(len(bodies), 1)
        self.assertIn('"tea"', bodies[0])
