"""Imports modules at run time from a ZIP archive in the component's memory.

A component has no files, and keeps only the modules that were imported while it was built. The
archive has the rest: the standard library, and the sink's packages with their data and metadata.
"""

from __future__ import annotations

import io
import os
import sys
import zipfile
from collections.abc import Iterator, Sequence
from functools import cached_property
from importlib.machinery import BuiltinImporter, FrozenImporter, ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

UNUSABLE = frozenset(
    [
        "__phello__",
        "__pycache__",
        "_pyrepl",
        "antigravity.py",
        "curses",
        "ensurepip",
        "idlelib",
        "pydoc_data",
        "site-packages",
        "this.py",
        "tkinter",
        "turtle.py",
        "turtledemo",
        "venv",
    ]
)
"""Parts of the standard library that need a terminal or a display, or that no program imports."""


def load(path: str) -> None:
    """Adds the standard library to the archive at `path`, and imports from it from now on."""
    # Reading an archive needs this codec, so it cannot come from the archive.
    b"_".decode("cp437")
    root = os.path.dirname(os.path.dirname(zipfile.__file__))
    with zipfile.ZipFile(path, "a", zipfile.ZIP_DEFLATED) as archive:
        for name in _standard_modules(root):
            with open(f"{root}/{name}", "rb") as source:
                archive.writestr(zipfile.ZipInfo(name), source.read(), zipfile.ZIP_DEFLATED)
    with open(path, "rb") as file:
        importer = ArchiveImporter(file.read())
    for module in list(sys.modules.values()):
        spec = getattr(module, "__spec__", None)
        # `importlib.resources` asks a package's loader for its data.
        if isinstance(spec, ModuleSpec) and spec.has_location:
            spec.loader = importer  # type: ignore[assignment]
    # Packages such as six add finders of their own.
    standard = (BuiltinImporter, FrozenImporter, PathFinder)
    others = [finder for finder in sys.meta_path if finder not in standard]
    sys.meta_path[:] = [BuiltinImporter, FrozenImporter, importer, *others]


def _standard_modules(root: str) -> Iterator[str]:
    """Paths of the modules that are not loaded yet, relative to `root`."""
    loaded = {getattr(module, "__file__", None) for module in list(sys.modules.values())}
    for folder, folders, files in os.walk(root):
        folders[:] = sorted(set(folders) - UNUSABLE)
        for file in sorted(set(files) - UNUSABLE):
            if file.endswith(".py") and f"{folder}/{file}" not in loaded:
                yield os.path.relpath(f"{folder}/{file}", root)


class ArchiveImporter:
    """A finder and loader for the modules, resources and distributions in a ZIP archive."""

    def __init__(self, archive: bytes) -> None:
        self._archive = archive

    @cached_property
    def _root(self) -> zipfile.Path:
        """Opened on first use, because most sinks import nothing at run time."""
        return zipfile.Path(zipfile.ZipFile(io.BytesIO(self._archive)))

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        base = name.replace(".", "/")
        loader: Any = self
        for file, is_package in ((f"{base}/__init__.py", True), (f"{base}.py", False)):
            if (self._root / file).exists():
                spec = ModuleSpec(name, loader, origin=file, is_package=is_package)
                spec.has_location = True
                return spec
        # A folder without `__init__.py` is a namespace package.
        return ModuleSpec(name, loader, is_package=True) if (self._root / base).is_dir() else None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if file := module.__spec__ and module.__spec__.origin:
            source = (self._root / file).read_bytes()
            exec(compile(source, file, "exec", dont_inherit=True), module.__dict__)  # noqa: S102

    def get_resource_reader(self, name: str) -> _Resources:
        is_package = hasattr(sys.modules.get(name), "__path__")
        package = name if is_package else name.rpartition(".")[0]
        return _Resources(self._root / package.replace(".", "/"))

    def get_data(self, path: str) -> bytes:
        """For `pkgutil.get_data`. Modules loaded during the build have paths such as `/1/a/b.py`."""
        return (self._root / (path.split("/", 2)[-1] if path[:1] == "/" else path)).read_bytes()

    def find_distributions(self, context: Any) -> Iterator[Any]:
        """For `importlib.metadata`."""
        from importlib.metadata import PathDistribution

        for entry in self._root.iterdir():
            if entry.name.endswith(".dist-info"):
                name = entry.name.partition("-")[0]
                if context.name is None or _normalized(name) == _normalized(context.name):
                    yield PathDistribution(entry)  # type: ignore[arg-type]


class _Resources:
    def __init__(self, folder: zipfile.Path) -> None:
        self._folder = folder

    def files(self) -> zipfile.Path:
        return self._folder


def _normalized(name: str) -> str:
    return name.lower().replace("-", "_").replace(".", "_")
