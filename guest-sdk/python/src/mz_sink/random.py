"""Random numbers from the host. Python's own `random`, `secrets` and `uuid` work too."""

from __future__ import annotations

from uuid import UUID

from mz_sink import host

host.need("random")


def random_bytes(length: int) -> bytes:
    """Returns at most 65536 bytes at once."""
    return host.get("random").bytes(length)


def uuid4() -> UUID:
    return UUID(bytes=random_bytes(16), version=4)
