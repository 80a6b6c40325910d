import unittest
from collections.abc import Callable
from typing import Any

from mz_sink import Batch, Conflict, Context, Description, Permanent, Retryable, Unknown
from mz_sink.errors import sink_error
from mz_sink.testing import OpenSink, log, view

VIEWS = [view("v", {"a": "text"})]


def failing(opened: Callable[[], Any], written: Callable[[], Any] = lambda: None) -> type:
    """A sink with these functions as its calls."""

    class Failing:
        def describe(self) -> Description:
            return Description("failing", "1", "convergent", "upsert")

        def open(self, context: Context) -> str | None:
            return opened()

        def checkpoint(self) -> str | None:
            return None

        def write(self, batch: Batch, expected: str | None, next: str) -> None:
            written()

    return Failing


def raising(error: BaseException) -> Callable[[], Any]:
    def run() -> None:
        raise error

    return run


class Unreadable(Exception):
    def __str__(self) -> str:
        raise RuntimeError("no")


class ErrorsTest(unittest.TestCase):
    def test_errors_of_the_sink_stay_what_they_are(self) -> None:
        found = sink_error(Retryable("busy", "later", retry_after_ms=1500), "write")
        self.assertIsInstance(found, Retryable)
        self.assertEqual((found.code, found.message, found.retry_after_ms), ("busy", "later", 1500))
        conflict = sink_error(Conflict("found"), "write")
        assert isinstance(conflict, Conflict)
        self.assertEqual(conflict.found, "found")

    def test_a_pause_that_is_no_number_is_left_out(self) -> None:
        for pause in ("soon", float("nan"), float("inf")):
            error = Retryable("busy", "later", retry_after_ms=pause)  # type: ignore[arg-type]
            self.assertIsNone(sink_error(error, "write").retry_after_ms)

    def test_what_a_sink_may_not_be_is_told_when_it_is_built(self) -> None:
        good = failing(lambda: None)
        cases: list[tuple[dict[str, Any], str]] = [
            ({"write": None}, "has no method write"),
            ({"describe": lambda self: {}}, "must return a Description, not a dict"),
            ({"describe": lambda self: Description(5, "1", "convergent", "upsert")}, "name"),  # type: ignore[arg-type]
        ]
        for wrong, text in cases:
            with self.assertRaisesRegex(TypeError, text):
                OpenSink(type("Wrong", (good,), wrong), VIEWS)

    def test_whatever_else_is_raised_has_a_bounded_text(self) -> None:
        circular = ValueError("first")
        circular.__cause__ = KeyError("second")
        circular.__cause__.__cause__ = circular
        cases = [
            (circular, "retire raised ValueError: first, because of KeyError: 'second'"),
            (ValueError("m" * (1 << 20)), "retire raised ValueError: mmm"),
            (ValueError("\ud83e"), "retire raised ValueError: ?"),
            (Unreadable(), "retire raised something that cannot be read"),
            (SystemExit(3), "retire raised SystemExit: 3"),
            (RecursionError(), "retire raised RecursionError"),
        ]
        for raised, text in cases:
            error = sink_error(raised, "retire")
            self.assertIsInstance(error, Unknown)
            self.assertTrue(error.message.startswith(text), error.message)
            self.assertLess(len(error.message), 900)

    def test_before_a_write_a_mistake_in_the_code_stops_the_host(self) -> None:
        with self.assertRaisesRegex(Permanent, r"open raised TypeError: x \(in run, line \d+"):
            OpenSink(failing(raising(TypeError("x"))), VIEWS)
        with self.assertRaises(Retryable):
            OpenSink(failing(raising(OSError("down"))), VIEWS)
        with self.assertRaisesRegex(Permanent, "must be a str or None, not a int"):
            OpenSink(failing(lambda: 7), VIEWS)

    def test_in_a_write_nobody_knows(self) -> None:
        sink = OpenSink(failing(lambda: None, raising(TypeError("x"))), VIEWS)
        with self.assertRaises(Unknown):
            sink.write()

    def test_in_a_write_the_message_is_withheld_and_the_traceback_is_bounded(self) -> None:
        sink = OpenSink(failing(lambda: None, raising(ValueError("é" * 9000))), VIEWS)
        with self.assertRaisesRegex(Unknown, r"^write raised ValueError \(in run[^é]*$"):
            sink.write()
        self.assertTrue(log.lines[-1][1].startswith("ValueError: éé"))
        self.assertLess(len(log.lines[-1][1].encode()), 8192)

    def test_a_remedy_is_sent_in_a_line_of_its_own(self) -> None:
        error = Permanent("full", "the target is full", remedy="free some space")
        sink = OpenSink(failing(lambda: None, raising(error)), VIEWS)
        with self.assertRaisesRegex(Permanent, "^the target is full$"):
            sink.write()
        self.assertEqual(log.lines[-1], ("trace", "", {"mz:remedy": "free some space"}))


if __name__ == "__main__":
    unittest.main()
