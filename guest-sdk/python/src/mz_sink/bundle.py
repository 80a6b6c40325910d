"""Imports modules at run time from a ZIP archive in the component's memory.

A component has no files, and keeps only the modules that were imported while it was built. The
archive has the rest: the standard library, and the sink's packages with their data and metadata.
"""

from __future__ import annotations

import os
import sys
import zipfile
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any

from mz_sink.compat import files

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


def load(path: str) -> files.Archive:
    """Adds the standard library to the archive at `path`, and imports from it from now on."""
    # Reading an archive needs this codec, so it cannot come from the archive.
    b"_".decode("cp437")
    root = os.path.dirname(os.path.dirname(zipfile.__file__))
    with zipfile.ZipFile(path, "a", zipfile.ZIP_DEFLATED) as archive:
        for name in _standard_modules(root):
            with open(f"{root}/{name}", "rb") as source:
                archive.writestr(zipfile.ZipInfo(name), source.read(), zipfile.ZIP_DEFLATED)
    with open(path, "rb") as file:
        bundled = files.Archive(file.read())
    files.mount(bundled)
    importer: Any = ArchiveImporter(bundled)
    for module in list(sys.modules.values()):
        spec = getattr(module, "__spec__", None)
        # `importlib.resources` asks a package's loader for its data.
        if isinstance(spec, ModuleSpec) and spec.has_location:
            spec.loader = importer
    sys.meta_path[sys.meta_path.index(PathFinder)] = importer
    return bundled


def _standard_modules(root: str) -> Iterator[str]:
    """Paths of the modules that are not loaded yet, relative to `root`."""
    loaded = {getattr(module, "__file__", None) for module in list(sys.modules.values())}
    for folder, folders, names in os.walk(root):
        folders[:] = sorted(set(folders) - UNUSABLE)
        for file in sorted(set(names) - UNUSABLE):
            if file.endswith(".py") and f"{folder}/{file}" not in loaded:
                yield os.path.relpath(f"{folder}/{file}", root)


class ArchiveImporter:
    """A finder and loader for the modules, resources and distributions in a ZIP archive."""

    def __init__(self, archive: files.Archive) -> None:
        self._archive = archive

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        base = name.replace(".", "/")
        spec = ModuleSpec(name, self)  # type: ignore[arg-type]
        file = next(filter(self._archive.is_file, (f"{base}/__init__.py", f"{base}.py")), None)
        if file:
            spec.origin, spec.has_location = f"{files.ROOT}/{file}", True
        # A folder without `__init__.py` is a namespace package.
        elif base not in self._archive.directories:
            return None
        if file != f"{base}.py":
            spec.submodule_search_locations = [f"{files.ROOT}/{base}"]
        return spec

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if file := module.__spec__ and module.__spec__.origin:
            code = compile(self.get_data(file), file, "exec", dont_inherit=True)
            exec(code, module.__dict__)  # noqa: S102

    def get_resource_reader(self, name: str) -> _Resources:
        is_package = hasattr(sys.modules.get(name), "__path__")
        package = name if is_package else name.rpartition(".")[0]
        return _Resources(Path(files.ROOT, *package.split(".")))

    def get_data(self, path: str) -> bytes:
        return Path(path).read_bytes()

    def find_distributions(self, context: Any) -> Iterator[Any]:
        """For `importlib.metadata`."""
        from importlib.metadata import PathDistribution

        for entry in self._archive.listdir(""):
            if entry.endswith(".dist-info"):
                name = entry.partition("-")[0]
                if context.name is None or _normalized(name) == _normalized(context.name):
                    yield PathDistribution(Path(files.ROOT, entry))


class _Resources:
    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def files(self) -> Path:
        return self._folder


def _normalized(name: str) -> str:
    return name.lower().replace("-", "_").replace(".", "_")
