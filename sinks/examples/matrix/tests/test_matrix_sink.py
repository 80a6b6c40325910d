import unittest

from matrix_sink import MatrixSink
from mz_sink import Retryable, Unknown
from mz_sink.testing import FakeHttp, OpenSink, Reply, Request, maybe_sent, put, remove, view

ALERTS = view("alerts", {"id": "int64", "host": "text"}, key=["id"])
CONFIG = {"server": "https://matrix.example", "room": "!a/b:example"}
SEND = "https://matrix.example/_matrix/client/v3/rooms/%21a%2Fb%3Aexample/send/m.room.message/"


class Room:
    """A room whose server ignores the transaction ids that it knows."""

    def __init__(self) -> None:
        self.messages: dict[str, str] = {}
        self.http = FakeHttp(self._answer)
        self.after = lambda: None

    def _answer(self, request: Request) -> Reply:
        if request.headers.get("authorization") != "Bearer {{secret:matrix_token}}":
            return Reply(401)
        if request.method != "PUT" or not request.url.startswith(SEND):
            return Reply(404)
        self.messages.setdefault(request.url, request.json()["body"])
        self.after()
        return Reply(200, {}, {"event_id": "$1"})


class MatrixSinkTest(unittest.TestCase):
    def setUp(self) -> None:
        self.room = Room()
        self.sink = OpenSink(MatrixSink, [ALERTS], CONFIG)

    def test_only_changes_after_the_snapshot_become_messages(self) -> None:
        self.sink.write([put({"id": 1, "host": "old"})], snapshot_of=["alerts"])
        self.sink.write([put({"id": 2, "host": "db-1"}), remove({"id": 1})])
        self.assertEqual(list(self.room.messages.values()), ["id: 2, host: db-1"])

    def test_a_message_whose_answer_was_lost_is_shown_once(self) -> None:
        changes = [put({"id": 1, "host": "a"}, time=5), put({"id": 2, "host": "b"}, time=5)]

        def lose() -> None:
            self.room.after = lambda: None
            raise maybe_sent()

        self.room.after = lose
        with self.assertRaises(Unknown):
            self.sink.write(changes)
        self.sink.write(changes)
        self.assertEqual(len(self.room.http.requests), 3)
        self.assertEqual(list(self.room.messages.values()), ["id: 1, host: a", "id: 2, host: b"])

    def test_the_server_says_how_long_to_wait(self) -> None:
        FakeHttp(lambda _: Reply(429, {"retry-after": "30"}))
        with self.assertRaises(Retryable) as raised:
            self.sink.write([put({"id": 1})])
        self.assertEqual(raised.exception.retry_after_ms, 30_000)


if __name__ == "__main__":
    unittest.main()
