"""Exact values. The host and every other SDK must pass the same test cases."""

import json
import unittest
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

from mz_sink import Batch, Change, Context
from mz_sink.testing import MemoryBatch, TestChange, put, remove, token, view
from mz_sink.values import float_text

VECTORS = Path(__file__).parents[3] / "conformance" / "fixtures" / "vectors"

TYPES = {
    "boolean": "boolean",
    "smallint": "int16",
    "integer": "int32",
    "bigint": "int64",
    "uint2": "uint16",
    "uint4": "uint32",
    "oid": "uint32",
    "uint8": "uint64",
    "real": "float32",
    "double precision": "float64",
    "numeric": "numeric",
    "mz_timestamp": "mz-timestamp",
}


def vectors(name: str) -> list[dict[str, Any]]:
    return json.loads((VECTORS / f"{name}.json").read_text())


def value_of(text: str | None, column_type: str) -> Any:
    """Converts a value in Materialize's text form to the value that a test gives."""
    if text is not None and column_type == "boolean":
        return text == "t"
    return float(text) if text is not None and column_type.startswith("float") else text


def seen(
    changes: list[TestChange],
    columns: dict[str, str],
    key: list[str] | None = None,
    name: str = "v",
    sink_id: str = "s",
    is_snapshot: bool = False,
) -> list[Change]:
    views = [view(name, columns, key or [])]
    batch = MemoryBatch(changes, views, 0, 10, [name] if is_snapshot else [])
    return list(Batch(batch, Context(sink_id, {}, tuple(views))))


class ValuesTest(unittest.TestCase):
    def test_every_recorded_value_has_its_own_text_again(self) -> None:
        cases = [case for case in vectors("values") if "json" in case["expected"]]
        self.assertGreater(len(cases), 90)
        for case in cases:
            text = case["expected"].get("text", case["input"]["text"])
            column_type = TYPES.get(case["input"]["type"], "text")
            with self.subTest(case["name"]):
                # The test batch must write the same text as the host.
                written = token(value_of(text, column_type), column_type)
                self.assertEqual(written, case["expected"]["json"])
                row = put({"c": value_of(text, column_type)})
                [change] = seen([row], {"c": column_type}, ["c"])
                self.assertEqual(change.key, [text])
                self.assertEqual(change.json, f'{{"c":{written}}}')

    def test_numbers_are_exact(self) -> None:
        cases = {
            "int64": [0, 2**53, 2**53 + 1, -(2**53) - 1, 2**63 - 1, -(2**63)],
            "uint64": [2**64 - 1],
            "int32": [-(2**31)],
            "numeric": [Decimal("5.00"), Decimal("1" * 39), Decimal("0." + "0" * 38 + "1")],
        }
        for column_type, values in cases.items():
            changes = seen([put({"n": value}) for value in values], {"n": column_type})
            found = [change.row["n"] for change in changes]
            self.assertEqual([str(value) for value in found], [str(value) for value in values])

    def test_floats_keep_the_sign_of_zero_nan_and_the_infinities(self) -> None:
        floats = [0.0, -0.0, float("nan"), float("inf"), -float("inf"), 5e-324, 0.1, 1e15, 1e16]
        changes = seen([put({"f": value}) for value in floats], {"f": "float64"})
        self.assertEqual([repr(change.row["f"]) for change in changes], list(map(repr, floats)))
        self.assertEqual(float_text(1e15, is_real=False), "1000000000000000.0")
        self.assertEqual(float_text(1e16, is_real=False), "1e16")
        self.assertEqual(float_text(1.5e-7, is_real=True), "1.5e-7")

    def test_times_are_python_s_where_it_has_them_and_text_otherwise(self) -> None:
        cases: list[tuple[str, str, Any]] = [
            ("date", "2024-02-29", date(2024, 2, 29)),
            ("date", "0001-01-01", date(1, 1, 1)),
            ("date", "0044-03-15 BC", "0044-03-15 BC"),
            ("date", "15000-12-31", "15000-12-31"),
            ("time", "12:00:00.5", time(12, 0, 0, 500_000)),
            ("time", "24:00:00", "24:00:00"),
            ("timestamp", "2024-01-01 00:00:00.124", datetime(2024, 1, 1, 0, 0, 0, 124_000)),
            ("timestamp", "4713-01-01 00:00:00 BC", "4713-01-01 00:00:00 BC"),
            ("timestamp", "262142-12-31 23:59:59.999999", "262142-12-31 23:59:59.999999"),
            ("timestamp-tz", "2024-02-29 07:04:56+00", datetime(2024, 2, 29, 7, 4, 56, tzinfo=UTC)),
            ("bytes", "\\x00ff", b"\x00\xff"),
            ("bytes", "\\x", b""),
        ]
        for column_type, text, expected in cases:
            with self.subTest(text):
                [change] = seen([put({"t": text})], {"t": column_type}, ["t"])
                self.assertEqual((change.row["t"], change.key), (expected, [text]))

    def test_texts_arrive_whole(self) -> None:
        texts = ["", "null", "🦀 \U0010ffff", "e\u0301", "\0", "\b\f\n\r\t\x1f\x7f", '"\\"']
        texts += ['}},{"i":7,"view":0', '"row":{', "{{1,2},{3,NULL}}", '[a=>{"b":[1]}]']
        columns = {"t": "text", '"row":': "text"}
        changes = seen([put({"t": text, '"row":': text}) for text in texts], columns, ["t"])
        for text, change in zip(texts, changes, strict=True):
            self.assertEqual(change.row, {"t": text, '"row":': text})
            self.assertEqual(json.loads(change.json), change.row)

    def test_a_deletion_has_its_key(self) -> None:
        columns = {"a": "int64", "v": "numeric", "b": "boolean"}
        [change] = seen([remove({"a": 1, "b": True})], columns, ["b", "a"])
        self.assertEqual((change.op, change.key), ("delete", ["t", "1"]))
        self.assertEqual(change.row, {"a": 1, "v": None, "b": True})

    def test_pieces_are_no_larger_than_asked_for(self) -> None:
        views = (view("v", {"t": "text"}),)
        changes = [put({"t": "x" * length}) for length in (10, 900, 10, 10, 5000, 10)]
        batch = MemoryBatch(changes, views, 0, 10, [])
        batch.next_json, pull = lambda _: pull(1 << 20), batch.next_json  # type: ignore[method-assign]
        pieces = list(Batch(batch, Context("s", {}, views)).chunks(1000))
        self.assertEqual([len(piece) for piece in pieces], [4, 1, 1])


class KeysTest(unittest.TestCase):
    def test_keys_are_those_of_the_host(self) -> None:
        for case in vectors("keys"):
            given = case["input"]
            names = [column["name"] for column in given["columns"]]
            types = [TYPES.get(column["type"], "text") for column in given["columns"]]
            changes = [
                TestChange(
                    "delete" if state == "delete" or state.startswith("-") else "put",
                    dict(zip(names, map(value_of, texts, types))),
                    time=int(time),
                )
                for time, progressed, state, *texts in given["rows"]
                if progressed == "f"
            ]
            found = seen(
                changes,
                dict(zip(names, types)),
                given["key"],
                given["view"],
                given["sink_id"],
                given.get("snapshot", False),
            )
            with self.subTest(case["name"]):
                keys = [
                    {"idempotency": each.idempotency_key, "correlation": each.correlation_key}
                    for each in found
                ]
                self.assertEqual(keys, case["expected"])


if __name__ == "__main__":
    unittest.main()
