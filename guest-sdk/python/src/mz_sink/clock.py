"""Time, from the host. Python's own `time` and `datetime` work too."""

from __future__ import annotations

from datetime import UTC, datetime

from mz_sink import host

host.need("clock")


def time_ms() -> int:
    """Milliseconds since the Unix epoch."""
    return host.get("clock").now()


def monotonic_ns() -> int:
    """Nanoseconds since an arbitrary start. The value never decreases."""
    return host.get("clock").monotonic()


def sleep_ms(milliseconds: int) -> None:
    """Waits. This is for short pauses in the middle of a batch, for example when the target wants
    fewer requests. For longer ones, raise `Retryable` with `retry_after_ms`. The time counts for the
    limits of the call."""
    host.get("clock").sleep(milliseconds)


def now() -> datetime:
    """The current time in UTC."""
    return datetime.fromtimestamp(time_ms() / 1000, UTC)
