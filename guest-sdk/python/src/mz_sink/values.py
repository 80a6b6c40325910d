"""Values as Python objects and in Materialize's own text form."""

from __future__ import annotations

import math
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any

Value = int | float | bool | str | bytes | Decimal | date | datetime | time | None

WIDE = ("int64", "uint64", "mz-timestamp")
FLOATS = ("float32", "float64")


def _temporal(parse: Callable[[str], Any]) -> Callable[[str], Any]:
    """Python's calendar has the years 1 to 9999, and Materialize's has 4713 BC to 262142. Values
    outside Python's range stay text."""

    def read(text: str) -> Any:
        if text.endswith(" BC") or text.find("-") > 4:
            return text
        return parse(text)

    return read


def _time(text: str) -> time | str:
    """The leap second 23:59:60 arrives as 24:00:00, which Python lacks. It stays text."""
    return text if text == "24:00:00" else time.fromisoformat(text)


READERS: dict[str, Callable[[Any], Any]] = {
    "int64": int,
    "uint64": int,
    "mz-timestamp": int,
    "float32": float,
    "float64": float,
    "numeric": Decimal,
    "bytes": lambda text: bytes.fromhex(text[2:]),
    "date": _temporal(date.fromisoformat),
    "time": _time,
    "timestamp": _temporal(datetime.fromisoformat),
    "timestamp-tz": _temporal(datetime.fromisoformat),
}
"""For each column type, a function that converts the host's JSON to the exact value. Values of
other types stay as they are."""


def text_of(value: Any, column_type: str) -> str | None:
    """Converts a value of the host's JSON to text; None for NULL."""
    if value is None:
        return None
    if isinstance(value, bool):
        return "t" if value else "f"
    if column_type in FLOATS:
        return float_text(float(value), is_real=column_type == "float32")
    return str(value)


def float_text(x: float, *, is_real: bool) -> str:
    """The shortest text that is parsed as the same float. The digits are those of Python. The
    position of the point and the use of exponents are different, and differ between real and
    double."""
    if not math.isfinite(x):
        return {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}[str(x)]
    sign = "-" if str(x).startswith("-") else ""
    if x.is_integer() and abs(x) < 1e15:
        return f"{sign}{abs(int(x))}"
    _, all_digits, exponent = Decimal(repr(abs(x))).as_tuple()
    digits = "".join(map(str, all_digits))
    point = len(digits) + int(exponent)
    digits = digits.rstrip("0")
    most, least = (13, -6) if is_real else (16, -5)
    if 0 < point <= most:
        return f"{sign}{digits[:point].ljust(point, '0')}.{digits[point:] or '0'}"
    if least < point <= 0:
        return f"{sign}0.{'0' * -point}{digits}"
    fraction = f".{digits[1:]}" if len(digits) > 1 else ""
    return f"{sign}{digits[0]}{fraction}e{point - 1}"
