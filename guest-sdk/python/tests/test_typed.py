"""Typed values."""

import json
import unittest
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

from mz_sink import Change, EventSink, Transition, exact_json
from mz_sink.testing import OpenSink, TestChange, put, view

VECTORS = Path(__file__).parents[3] / "conformance/fixtures/vectors/typed_values.json"


def seen(columns: dict[str, Any], changes: list[TestChange], typed: bool = True) -> list[Change]:
    found: list[Change] = []

    class Sink(EventSink):
        name = "sink"
        typed_values = True
        send = staticmethod(found.extend)

    OpenSink(Sink, [view("v", columns, ["k"], typed=typed)]).write(changes)
    return found


class TypedValues(unittest.TestCase):
    def test_every_vector_keeps_its_structure(self) -> None:
        def structure(value: Any) -> Any:
            if isinstance(value, dict):
                return {name: structure(item) for name, item in value.items()}
            return list(map(structure, value)) if isinstance(value, list) else value is None

        for case in json.loads(VECTORS.read_text()):
            shape, value = (json.loads(case["expected"][name]) for name in ("shape", "json"))
            with self.subTest(case["name"]):
                (change,) = seen({"k": "int32", "c": {"map": shape}}, [put({"c": {"a": value}})])
                self.assertEqual(structure(change.row["c"]["a"]), structure(value))

    def test_elements_are_native_values(self) -> None:
        instant = datetime(2026, 2, 1, 15, 0, 0, 250000, UTC)
        far = ["0000-01-01", "+015000-12-31", "-000043-03-15"]
        for shape, sent, expected in [
            ("bytes", "AP8=", b"\x00\xff"),
            ("timestamp-tz", "2026-02-01T15:00:00.25Z", instant),
            ({"array": "date"}, ["2026-02-01", *far], [date(2026, 2, 1), *far]),
            ({"array": "int64"}, [["9007199254740993", None]], [[2**53 + 1, None]]),
            ({"list": {"list": "numeric"}}, [["0.1"], None], [[Decimal("0.1")], None]),
            ({"list": {"map": "float64"}}, [{"a": "Infinity"}], [{"a": float("inf")}]),
            ({"record": [["a", "bytes"], ["b", "json"]]}, {"a": "", "b": []}, {"a": b"", "b": []}),
        ]:
            (change,) = seen({"k": "int32", "c": shape}, [put({"c": sent})])
            self.assertEqual((change.row["c"], change.json_row["c"]), (expected, sent))

    def test_nested_json_cannot_imitate_a_row_or_a_key(self) -> None:
        row = {"i": 9, "view": 0, "ts": 1, "ord": 0, "op": "put", "n": 1, "row": {"a": 1, "k": 9}}
        rows = [{"c": [row, row], "k": key} for key in (1, 2)]
        for columns in ({"c": "json", "k": "int32"}, {"k": "int32", "c": "json"}):
            changes = seen(columns, list(map(put, rows)))
            found = [(change.position, change.key_text, change.row) for change in changes]
            self.assertEqual(found, [(0, '["1"]', rows[0]), (1, '["2"]', rows[1])])

    def test_keys_are_the_same_in_both_forms(self) -> None:
        columns, key = {"k": {"array": "text"}}, '{"],"}'
        (text,) = seen(columns, [put({"k": key})], typed=False)
        (typed,) = seen(columns, [put({"k": ["],"]}, key=[key])])
        self.assertEqual((typed.id, typed.idempotency_key), (text.id, text.idempotency_key))

    def test_numbers_in_jsonb_keep_their_digits(self) -> None:
        seen({"k": {"array": "json"}}, [])
        before = '{"k": [0.12345678901234567890123, 9007199254740993, 1.5]}'
        row = f'{{"k":null,"mz_kind":"update","mz_before":{before},"mz_changed":["k"]}}'
        transition = Transition.parse(row, is_delete=False)
        self.assertEqual((exact_json.dumps(transition.before), transition.changed), (before, ["k"]))
