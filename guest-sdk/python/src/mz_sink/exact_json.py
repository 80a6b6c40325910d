"""JSON whose numbers keep all their digits, because those in `jsonb` can have 39."""

import json
import math
import re
from binascii import b2a_base64
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from typing import Any

_LONG_NUMBER = re.compile(r"[0-9.]{17}")

is_enabled = False
"""Whether the open sink gets `jsonb` as nested JSON. Otherwise this module behaves like `json`."""
_has_long_floats = False


class LongFloat(float):
    """A number that a float would round. `str` returns all its digits."""

    digits: str

    def __repr__(self) -> str:
        return self.digits


def loads(text: str | bytes) -> Any:
    is_exact = is_enabled and (not isinstance(text, str) or _LONG_NUMBER.search(text))
    return json.loads(text, parse_float=_parse_float if is_exact else None)


def dumps(value: Any, *, ensure_ascii: bool = True) -> str:
    """NaN and the infinities become strings, as in the host's JSON."""
    # The built-in encoder is much faster, but ignores the `repr` of a float's subclass.
    if not (is_enabled and _has_long_floats):
        with suppress(ValueError):
            return json.dumps(value, ensure_ascii=ensure_ascii, allow_nan=False, default=_string)
    if isinstance(value, LongFloat) and is_enabled:
        return value.digits
    if isinstance(value, float) and not math.isfinite(value):
        return f'"{json.dumps(value)}"'
    if isinstance(value, list | tuple):
        return f"[{', '.join(dumps(item, ensure_ascii=ensure_ascii) for item in value)}]"
    if isinstance(value, dict):
        members = (
            dumps(name if isinstance(name, str) else json.dumps(name), ensure_ascii=ensure_ascii)
            + f": {dumps(item, ensure_ascii=ensure_ascii)}"
            for name, item in value.items()
        )
        return f"{{{', '.join(members)}}}"
    return json.dumps(value, ensure_ascii=ensure_ascii, default=_string)


def _string(value: object) -> str:
    """The exact string for a value of `Change.row` that JSON has no type for."""
    if isinstance(value, Decimal):
        return f"{value:f}"
    if isinstance(value, date | time):
        return value.isoformat().replace("+00:00", "Z")
    if isinstance(value, bytes):
        return b2a_base64(value, newline=False).decode()
    if type(value).__module__ == "uuid":
        return str(value)
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


def _parse_float(digits: str) -> float:
    global _has_long_floats
    number = float(digits)
    if repr(number) == digits or Decimal(repr(number)) == Decimal(digits):
        return number
    exact = LongFloat(number)
    exact.digits, _has_long_floats = digits, True
    return exact
