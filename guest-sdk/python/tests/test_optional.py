import unittest
from typing import Any

from mz_sink import Description, Page, Permanent, Unknown
from mz_sink.testing import OpenSink, view


def opened(**methods: Any) -> OpenSink:
    members = {
        "describe": lambda _: Description("a", "1", "convergent", "upsert"),
        "open": lambda *_: "stored",
        "checkpoint": lambda _: "stored",
        "write": lambda *_: None,
    }
    return OpenSink(type("A", (), members | methods), [view("items", {"id": "int64"})])


def round_trip(cursor: bytes | str) -> Any:
    seen: list[Any] = []

    def rows(_sink: Any, _view: Any, after: Any, _limit: int) -> Page:
        seen.append(after)
        return Page([], cursor if after is None else None)

    opened(rows=rows).rows()
    return seen[1]


class OptionalExportsTest(unittest.TestCase):
    def test_a_cursor_comes_back_with_its_type(self) -> None:
        for cursor in ("é/1", "", b"a", b"\xff\x00", b""):
            after = round_trip(cursor)
            self.assertIs(type(after), type(cursor))
            self.assertEqual(after, cursor)

    def test_retirement_gets_the_committed_checkpoint(self) -> None:
        seen: list[Any] = []
        sink = opened(
            belongings=lambda _: ("table a",), retire=lambda _, *given: seen.append(given)
        )
        self.assertEqual(sink.belongings(), ["table a"])
        sink.retire(keep_data=True)
        self.assertEqual(seen, [("stored", True)])

    def test_an_exception_in_retire_has_an_unknown_outcome(self) -> None:
        self.assertRaises(Unknown, opened(retire=lambda *_: 1 / 0).retire)

    def test_results_of_a_wrong_type_are_permanent_errors(self) -> None:
        for call, says in (
            (opened(rows=lambda *_: []).rows, "must return a Page"),
            (opened(rows=lambda *_: Page([], 1)).rows, "Page.next must be"),
            (opened(belongings=lambda _: "table a").belongings, "list of str"),
        ):
            self.assertRaisesRegex(Permanent, says, call)
