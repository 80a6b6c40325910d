"""Write a Materialize sink in Python.

A sink is a subclass of `KeyedSink` or `EventSink`, or a class with `describe`, `open`, `checkpoint`
and `write`. `python -m mz_sink.build` makes a component from it. The modules `mz_sink.http`,
`mz_sink.postgres`, `mz_sink.redis`, `mz_sink.log`, `mz_sink.clock` and `mz_sink.random` provide
HTTP, PostgreSQL, Redis, log lines, time and random numbers. The component imports those that the
sink uses.
"""

from mz_sink.batch import Batch, Change
from mz_sink.errors import Conflict, Permanent, Retryable, SinkError, Unknown
from mz_sink.keys import json_string
from mz_sink.simple import EventSink, KeyedSink
from mz_sink.sink import (
    Column,
    Context,
    Description,
    Maintenance,
    Page,
    ReadBack,
    Retirement,
    Sink,
    View,
)
from mz_sink.transition import Transition

__all__ = [
    "Batch",
    "Change",
    "Column",
    "Conflict",
    "Context",
    "Description",
    "EventSink",
    "KeyedSink",
    "Maintenance",
    "Page",
    "Permanent",
    "ReadBack",
    "Retirement",
    "Retryable",
    "Sink",
    "SinkError",
    "Transition",
    "Unknown",
    "View",
    "json_string",
]
