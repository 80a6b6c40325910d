import unittest
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, TypedDict
from uuid import UUID

from mz_sink import Change, EventSink, exact_json
from mz_sink.columns import converters, declaration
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
            id: Annotated[int, "numeric"]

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

    def test_values_have_the_declared_types(self) -> None:
        class Row(TypedDict):
            id: UUID
            price: Annotated[float, "numeric"] | None
            text: Annotated[str, "numeric(39,2)"]
            plan: Literal["free", "team"]

        rows = []

        class Sink(EventSink):
            name = "test"
            row_type = Row

            def send(self, events: list[Change]) -> None:
                rows.extend(event.row for event in events)

        self.assertEqual(declaration(Row)["id"], "uuid not null")
        types = {"id": "uuid", "price": "numeric", "text": "numeric", "plan": "text"}
        row = {"id": str(UUID(int=7)), "price": "2.5", "text": "2.50", "plan": "free"}
        OpenSink(Sink, [view("v", types, typed=True)], {}).write([put(row)])
        self.assertEqual([type(value) for value in rows[0].values()], [UUID, float, str, str])
        self.assertEqual(exact_json.dumps(rows[0]), exact_json.dumps(row | {"price": 2.5}))

    def test_elements_are_converted_and_other_pairs_are_refused(self) -> None:
        def convert(hint: Any) -> Any:
            return converters(TypedDict("Row", {"c": hint}))["c"]

        prices = convert(Annotated[list[float | None], "numeric list"])([Decimal("0.1"), None])
        self.assertEqual(prices, [0.1, None])
        self.assertEqual(convert(dict[str, UUID])({"a": "0" * 32}), {"a": UUID(int=0)})
        for hint in (
            Annotated[bool, "integer"],
            Annotated[float, "text"],
            Annotated[str, "jsonb"],
            Annotated[str, "text[]"],
            Annotated[list[int], "numeric[]"],
            Annotated[date, "timestamp"],
        ):
            self.assertRaisesRegex(TypeError, "the column c cannot be", convert, hint)

    def test_json_has_no_bare_nan(self) -> None:
        numbers = {"a": [float("nan"), float("-inf"), 1.5]}
        self.assertEqual(exact_json.dumps(numbers), '{"a": ["NaN", "-Infinity", 1.5]}')
