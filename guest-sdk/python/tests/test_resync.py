import unittest
from typing import Any

from mz_sink import Batch, Change, EventSink
from mz_sink.testing import OpenSink, put, remove, view

VIEWS = [view(name, {"id": "int64"}, key=["id"]) for name in ("items", "notes")]


def write(**options: Any) -> tuple[list[str], list[Change]]:
    """Writes a change of each view. Returns the names of the resynced views, and the events."""
    resynced: list[str] = []
    sent: list[Change] = []

    class Events(EventSink):
        name = "events"

        def write(self, batch: Batch, expected: str | None, next: str) -> None:
            resynced.extend(each.name for each in batch.resync_of)
            super().write(batch, expected, next)

        def send(self, events: list[Change]) -> None:
            sent.extend(events)

    OpenSink(Events, VIEWS).write([put({"id": 1}), remove({"id": 2}, view="notes")], **options)
    return resynced, sent


class ResyncTest(unittest.TestCase):
    def test_only_the_events_of_a_resynced_view_are_marked(self) -> None:
        resynced, events = write(resync_of=["notes"])
        self.assertEqual(resynced, ["notes"])
        self.assertEqual([event.resync for event in events], [False, True])

    def test_a_resync_does_not_change_idempotency_keys(self) -> None:
        self.assertEqual(
            [event.idempotency_key for event in write(resync_of=["notes"])[1]],
            [event.idempotency_key for event in write()[1]],
        )

    def test_a_snapshot_may_contain_deletes(self) -> None:
        _, events = write(snapshot_of=["items", "notes"])
        self.assertEqual([(e.op, e.resync) for e in events], [("put", False), ("delete", False)])
