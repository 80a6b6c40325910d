"""Prepares the interpreter of a component. Time, randomness and standard output come from WASI."""

from __future__ import annotations

import gc
import os
import random
import sys
from collections.abc import Collection
from typing import Any

from mz_sink import bundle, compat
from mz_sink.errors import no_sockets
from mz_sink.import_hooks import when_imported

_generators: list[random.Random] = []
"""Generators that got their seed from the system while the component was built."""
_seed = random.Random.seed
_is_running = False


def prepare(own_modules: Collection[str]) -> None:
    """Called while the component is built, before any module of the author is loaded."""
    compat.install(own_modules)

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        if self in _generators:
            _generators.remove(self)
        if a is None:
            _generators.append(self)
        _seed(self, a, version)

    random.Random.seed = seed  # type: ignore[method-assign]


def probe(modules: Collection[str]) -> None:
    """Imports the packages that the sink imports later, so that one that cannot load fails the
    build. Then unloads them, because the sink may set something up before it imports them."""
    loaded = {*sys.modules, *sys.stdlib_module_names}
    for module in modules:
        __import__(module)
    for name in list(sys.modules):
        if name.partition(".")[0] not in loaded:
            del sys.modules[name]


def seal(archive: str) -> None:
    """Called last while the component is built. `archive` is the path of the bundled packages."""
    random.Random.seed = _seed  # type: ignore[method-assign]
    bundle.load(archive)
    gc.collect()
    _zero_free_memory()
    # A collection would otherwise write to every object, and so copy the pages that instances share.
    gc.freeze()


def _zero_free_memory() -> None:
    """The component stores all memory that is not zero, including what the compiler has freed."""
    # `id` is the address. Once a block lands above all objects, the gaps between them are filled.
    top = max(map(id, gc.get_objects()))
    blocks = []
    for size in (1 << 16, 1 << 12):
        while id(block := bytes(size)) < top:
            blocks.append(block)


def begin() -> None:
    """Called when the host opens the sink."""
    global _is_running
    if _is_running:
        return
    _is_running = True
    # The variables of the build are cleared when an instance starts.
    os.environ.update(compat.ENVIRONMENT)
    random.seed()
    for generator in _generators:
        generator.seed()
    when_imported("socket", _refuse_sockets)


def _refuse_sockets(socket: Any) -> None:
    socket.getaddrinfo = socket.socketpair = socket.socket.__init__ = no_sockets
