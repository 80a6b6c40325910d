import json
import random
import unittest

from mz_sink import Batch, Context
from mz_sink.keys import key_text
from mz_sink.testing import MemoryBatch, put, remove, view

FRAGMENTS = [
    '}},{"i":',
    ',"row":{',
    "delete",
    '"',
    "\\",
    "\\u",
    "\n",
    "\b",
    ",",
    ":",
    "é",
    "🦀",
    "",
]
VALUES = {
    "int64": [0, -1, 2**53 + 1, -(2**63)],
    "float64": [1.5, -0.0, 1e300, float("nan")],
    "boolean": [True, False],
}


class ChunkTest(unittest.TestCase):
    def test_splitting_agrees_with_a_json_parser_whatever_the_rows_contain(self) -> None:
        rng = random.Random(1)

        def text() -> str:
            return "".join(rng.choices(FRAGMENTS, k=rng.randrange(4)))

        def value(kind: str) -> object:
            if rng.random() < 0.05:
                return None
            return rng.choice(VALUES[kind]) if kind in VALUES else text()

        for _ in range(2000):
            names = [text(), text(), "row", "i"]
            columns = {name: rng.choice(["text", "text", *VALUES]) for name in names}
            items = view("items", columns, rng.sample(list(columns), rng.randint(0, 2)))
            rows = [{name: value(kind) for name, kind in columns.items()} for _ in range(3)]
            written = [rng.choice([put, remove])(row) for row in rows]
            host = MemoryBatch(written, [items], 1, 2, [])
            changes = list(Batch(host, Context("a", {}, (items,))))
            self.assertEqual([change.op for change in changes], [each.op for each in written])
            self.assertEqual([change.position for change in changes], [0, 1, 2])
            parsed = json.loads(MemoryBatch(written, [items], 1, 2, []).next_json(1 << 20) or "")
            self.assertEqual([change.json_row for change in changes], [r["row"] for r in parsed])
            for change in changes:
                self.assertEqual(json.loads(change.json), change.json_row)
                self.assertEqual(change.key_text, key_text(change.key))
