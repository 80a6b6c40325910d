"""The mz-wasm-sink program, and `subscribe()` and `LiveView`, which read Materialize through it."""

from ._batch import Batch, Change
from ._error import SubscribeError
from ._live import LiveView, Watch
from ._program import find_program
from ._rows import RowChange
from ._subscription import Subscription, subscribe

__all__ = [
    "Batch",
    "Change",
    "LiveView",
    "RowChange",
    "SubscribeError",
    "Subscription",
    "Watch",
    "find_program",
    "subscribe",
]
