import unittest
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Any, TypedDict
from uuid import UUID

from mz_sink import Change, EventSink, exact_json
from mz_sink.columns import declaration
from mz_sink.testing import OpenSink, put, view


class Order(TypedDict):
    id: Annotated[str, "uuid"]
    total: Decimal | None
    due: Annotated[datetime, "timestamp"] | None
    tags: list[str | None]
    counts: dict[str, int]
    details: Any


class User(TypedDict):
    seen: datetime
    balance: Decimal


class ColumnsTest(unittest.TestCase):
    def test_annotations_become_sql_types(self) -> None:
        expected = {
            "id": "uuid not null",
            "total": "numeric",
            "due": "timestamp",
            "tags": "text[] not null",
            "counts": "map[text=>bigint] not null",
            "details": "jsonb",
        }
        self.assertEqual(declaration(Order), expected)
        self.assertEqual(declaration({"orders": Order}), {"orders": expected})

    def test_a_type_that_rows_never_have_is_refused(self) -> None:
        class Wrong(TypedDict):
            id: Annotated[UUID, "uuid"]

        self.assertRaisesRegex(TypeError, "the column id cannot be", declaration, Wrong)
        self.assertRaisesRegex(TypeError, "must be a TypedDict", declaration, {"id": int})

    def test_rows_are_selected_by_their_view_and_serialized_exactly(self) -> None:
        sent = []

        class Sink(EventSink):
            name = "test"
            row_type = {"orders": Order, "users": User}  # noqa: RUF012

            def send(self, events: list[Change]) -> None:
                sent.extend(self.changes_of(Order, events))
                sent.extend(exact_json.dumps(event.row) for event in self.changes_of(User, events))

        users = view("dev1_users", {"seen": "timestamp-tz", "balance": "numeric"}, typed=True)
        row = {"seen": "2026-03-01T02:30:00Z", "balance": "0.000000001"}
        OpenSink(Sink, [users], {}).write([put(row)])
        self.assertEqual(sent, [exact_json.dumps(row)])
