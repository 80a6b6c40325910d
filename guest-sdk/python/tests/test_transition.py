import unittest

from mz_sink import Change, EventSink, Transition
from mz_sink.testing import OpenSink, put, view

COLUMNS = {"id": "int64", "v": "text", "mz_kind": "text", "mz_before": "text", "mz_changed": "text"}


class TransitionTest(unittest.TestCase):
    def test_a_sink_that_asks_for_previous_rows_gets_transitions(self) -> None:
        sent: list[Transition] = []

        class Events(EventSink):
            name = "events"
            previous_rows = True

            def send(self, events: list[Change]) -> None:
                sent.extend(event.transition for event in events)

        self.assertIs(dict(Events().describe().config or {})["mz:previous-rows"], True)
        added = {"mz_kind": "update", "mz_before": '{"id":1,"v":"a"}', "mz_changed": '["v"]'}
        sink = OpenSink(Events, [view("items", COLUMNS, key=["id"])])
        sink.write([put({"id": 1, "v": "b", **added})])
        self.assertEqual(sent, [("update", {"id": 1, "v": "a"}, {"id": 1, "v": "b"}, ["v"])])

    def test_a_delete_has_no_row_after_it(self) -> None:
        row = r'{"id":1,"mz_kind":"delete","mz_before":"{\"id\":1}","mz_changed":null}'
        self.assertEqual(Transition.parse(row, is_delete=True), ("delete", {"id": 1}, None, None))

    def test_a_plain_row_has_no_transition(self) -> None:
        with self.assertRaisesRegex(ValueError, "previous_rows = True"):
            Transition.parse('{"id":1}', is_delete=False)
