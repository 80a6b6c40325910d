"""Prepares the interpreter of a component. Time, randomness and standard output come from WASI."""

from __future__ import annotations

import gc
import random
import sys
from typing import Any, NoReturn

from mz_sink import bundle
from mz_sink.errors import Permanent

_generators: list[random.Random] = []
"""Generators that got their seed from the system while the component was built."""
_seed = random.Random.seed
_is_running = False


def prepare() -> None:
    """Called while the component is built, before any module of the author is loaded."""

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        if self in _generators:
            _generators.remove(self)
        if a is None:
            _generators.append(self)
        _seed(self, a, version)

    random.Random.seed = seed  # type: ignore[method-assign]


def seal(archive: str) -> None:
    """Called last while the component is built. `archive` is the path of the bundled packages."""
    random.Random.seed = _seed  # type: ignore[method-assign]
    bundle.load(archive)
    gc.collect()
    # A collection would otherwise write to every object, and so copy the pages that instances share.
    gc.freeze()


def begin() -> None:
    """Called when the host opens the sink."""
    global _is_running
    if _is_running:
        return
    _is_running = True
    random.seed()
    for generator in _generators:
        generator.seed()
    _refuse_sockets()


def _refuse_sockets() -> None:
    """The host denies sockets too, but its error does not say what to use instead."""
    if module := sys.modules.get("socket"):
        vars(module).update(getaddrinfo=_no_socket, socketpair=_no_socket)
        module.socket.__init__ = _no_socket


def _no_socket(*_: Any, **__: Any) -> NoReturn:
    raise Permanent(
        "not-there",
        "a sink has no sockets, so event loops and some libraries do not work: use `mz_sink.http`, "
        "urllib, requests or httpx",
    )
