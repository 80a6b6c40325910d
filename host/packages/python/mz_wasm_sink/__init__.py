"""The mz-wasm-sink program, and `subscribe()`, which reads Materialize through it."""

from ._batch import Batch, Change
from ._program import find_program
from ._subscription import SubscribeError, Subscription, subscribe

__all__ = ["Batch", "Change", "SubscribeError", "Subscription", "find_program", "subscribe"]
