import unittest
from contextlib import suppress
from typing import Any

from mz_sink import Change, KeyedSink, Retryable, SinkError, http
from mz_sink.testing import FakeHttp, OpenSink, Reply, put, remove, view

URL = "http://127.0.0.1:1/rows"
VIEWS = [view("items", {"id": "int64"}, key=["id"])]


def open_sink(**members: Any) -> OpenSink:
    return OpenSink(type("Sink", (KeyedSink,), {"name": "test", **members}), VIEWS)


def write(method: Any) -> Any:
    """Puts eight rows. A request with the second or the fifth gets a 500."""
    FakeHttp(lambda request: Reply(500 if {2, 5} & set(request.json()) else 200))
    sink = open_sink(put=method, never_deletes=True)
    return sink.write([put({"id": number}) for number in range(8)])


def send(rows: list[Change], url: str = URL) -> bool:
    return http.request("POST", url, json=[row.row["id"] for row in rows]).ok


class TargetsTest(unittest.TestCase):
    def test_a_target_is_created_before_the_first_write_and_after_clear(self) -> None:
        calls: list[str] = []
        names = ("create_target", "remove_target", "clear", "put", "delete")
        sink = open_sink(**{name: lambda *_, name=name: calls.append(name) for name in names})
        self.assertEqual(calls, [])
        sink.write([put({"id": 1})])
        sink.write([put({"id": 2})])
        sink.write([], snapshot_of=["items"])
        sink.retire()
        created = "create_target"
        self.assertEqual(calls, [created, "put", "put", "clear", created, "remove_target"])

    def test_a_sink_can_never_delete_and_let_a_row_wait_for_its_record(self) -> None:
        sink = open_sink(never_deletes=True, put=lambda self, rows: self.wait_for_record(rows[0]))
        rejected = sink.write([put({"id": 1}), remove({"id": 2})])
        self.assertEqual([row.category for row in rejected], ["awaits-record"])

    def test_a_rejected_row_handles_the_requests_that_it_was_split_from(self) -> None:
        def bisect(self: KeyedSink, rows: list[Change]) -> None:
            if send(rows):
                return
            if len(rows) == 1:
                return self.reject(rows[0], "bad", "it fails")
            bisect(self, rows[: len(rows) // 2])
            bisect(self, rows[len(rows) // 2 :])

        def careless(self: KeyedSink, rows: list[Change]) -> None:
            send(rows[:3])
            bisect(self, rows[5:6])

        self.assertEqual(len(write(bisect)), 2)
        self.assertRaisesRegex(Retryable, "mark_handled", write, careless)

    def test_mark_handled_handles_one_failure(self) -> None:
        def handling(requests: int) -> Any:
            def method(self: KeyedSink, rows: list[Change]) -> None:
                for number in range(requests):
                    with suppress(SinkError):
                        send(rows, f"{URL}?request={number}")
                self.mark_handled()

            return method

        write(handling(1))
        self.assertRaises(Retryable, write, handling(2))
