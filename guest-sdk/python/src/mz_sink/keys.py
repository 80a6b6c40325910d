"""Keys that identify changes. They are the same for a repeated change and in every language's
SDK."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable
from typing import Any

json_string: Callable[[str], str] = json.encoder.encode_basestring_ascii
"""Returns the same as `json.dumps` for a `str`, several times faster."""

_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def key_text(key: list[str | None]) -> str:
    """The JSON of a key. Encoding the texts one by one takes a fraction of the time."""
    return f"[{','.join(['null' if text is None else _encode(text) for text in key])}]"


def digest(parts: list[Any]) -> str:
    """SHA-256 of the JSON. For texts, None and small integers, this JSON is canonical."""
    return hashlib.sha256(_encode(parts).encode()).hexdigest()
