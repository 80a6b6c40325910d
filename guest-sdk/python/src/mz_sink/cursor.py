"""Read-back cursors, which the contract carries as bytes."""

from __future__ import annotations

# The type travels with the cursor, because another instance may read the next page.
_STR_TAG = b"\xffmz:str\xff"


def encode(cursor: bytes | str | None) -> bytes | None:
    return _STR_TAG + cursor.encode() if isinstance(cursor, str) else cursor


def decode(cursor: bytes | None) -> bytes | str | None:
    if cursor is None or not cursor.startswith(_STR_TAG):
        return cursor
    return cursor.removeprefix(_STR_TAG).decode()
