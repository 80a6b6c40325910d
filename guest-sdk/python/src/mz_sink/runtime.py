"""Prepares the interpreter of a component. Time, randomness and standard output come from WASI."""

from __future__ import annotations

import contextlib
import gc
import importlib
import json
import os
import random
import sys
import traceback
from collections.abc import Collection
from typing import Any

from mz_sink import bundle, compat
from mz_sink.calls import Calls
from mz_sink.compat import files
from mz_sink.errors import no_sockets
from mz_sink.import_hooks import when_imported

MANIFEST = "mz_sink_script.json"
"""The file of a script that names its sink and its top-level modules."""

_own_modules: set[str] = set()
_archive: files.Archive
_generators: list[random.Random] = []
"""Generators that got their seed from the system while the component was built."""
_seed = random.Random.seed
_is_running = False


def prepare(own_modules: Collection[str]) -> None:
    """Called while the component is built, before any module of the author is loaded."""
    _own_modules.update(own_modules)
    compat.install(_own_modules)

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        if self in _generators:
            _generators.remove(self)
        if a is None:
            _generators.append(self)
        _seed(self, a, version)

    random.Random.seed = seed  # type: ignore[method-assign]


def preload(modules: Collection[str]) -> None:
    """Imports modules into the engine, so that no instance has to compile them."""
    for module in modules:
        # The script gets the same error if it imports the module, and may expect it.
        with contextlib.suppress(Exception):
            importlib.import_module(module)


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
    global _archive
    random.Random.seed = _seed  # type: ignore[method-assign]
    _archive = bundle.load(archive)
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


def load(module: str, name: str) -> Calls:
    return Calls(getattr(importlib.import_module(module), name))


def load_script(source: Any) -> Calls:
    """Loads the sink from the host's interface `materialize:script/source`."""
    os.environ.update(compat.ENVIRONMENT)
    _archive.add(source.read())
    manifest = json.loads(_archive.read(MANIFEST))
    _own_modules.update(manifest["modules"])
    # As on the import path, a module of the project hides one that the engine has loaded.
    for name in [name for name in sys.modules if name.partition(".")[0] in _own_modules]:
        del sys.modules[name]
    try:
        return load(*manifest["sink"])
    except BaseException as error:
        source.fail(f"{_place(error)}{type(error).__name__}: {error}")
        raise


def _place(error: BaseException) -> str:
    """The innermost line of the author's own code, if there is one."""
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        if frame.f_globals.get("__name__", "").partition(".")[0] in _own_modules:
            return f"{frame.f_code.co_filename.removeprefix(files.ROOT + '/')}:{line}: "
    return ""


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
