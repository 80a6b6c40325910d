"""Read-back cursors, which the contract carries as bytes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

# The type travels with the cursor, because another instance may read the next page.
_STR_TAG = b"\xffmz:str\xff"


def encode(cursor: bytes | str | None) -> bytes | None:
    return _STR_TAG + cursor.encode() if isinstance(cursor, str) else cursor


def decode(cursor: bytes | None) -> bytes | str | None:
    if cursor is None or not cursor.startswith(_STR_TAG):
        return cursor
    return _StrCursor(cursor.removeprefix(_STR_TAG).decode())


class _StrCursor(str):
    """A `str` that also supports the operations of `bytes`, which releases up to 0.1.3 passed."""

    __slots__ = ()

    def __bytes__(self) -> bytes:
        return self.encode()

    def __buffer__(self, flags: int) -> memoryview:
        return memoryview(self.encode())

    def __radd__(self, other: Any) -> Any:
        return other + (self.encode() if isinstance(other, bytes) else str(self))

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        return self.encode().decode(encoding, errors)

    def hex(self) -> str:
        return self.encode().hex()


def _accepting_bytes(name: str) -> Callable[..., Any]:
    def method(self: str, *arguments: Any, **options: Any) -> Any:
        has_bytes = any(isinstance(argument, bytes) for argument in arguments)
        return getattr(self.encode() if has_bytes else str(self), name)(*arguments, **options)

    return method


_OPERATORS = [f"__{name}__" for name in ("eq", "ne", "lt", "le", "gt", "ge", "add", "contains")]
for _name in set(dir(str)) & set(dir(bytes)):
    if _name in _OPERATORS or not _name.startswith("_"):
        setattr(_StrCursor, _name, _accepting_bytes(_name))
