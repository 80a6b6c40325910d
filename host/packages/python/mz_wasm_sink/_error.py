"""The exception of this package."""

from typing import Any


class SubscribeError(Exception):
    """A failed subscription.

    `code` is one of mz-wasm-sink's error codes, or "program" if the program could not start or
    ended unexpectedly. The "key-violation" of a LiveView also has the `view` and the `key`.
    """

    view: str | None = None
    key: Any = None

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"
