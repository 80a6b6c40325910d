"""Finds the modules and packages that a sink may import, and what in them cannot work in a sink.

This runs in the Python that builds the component.
"""

from __future__ import annotations

import ast
import re
import sys
import warnings
import zipfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path

SDK = ("mz_sink", "componentize_py", "componentize_py_types", "wit_world")
NATIVE_SUFFIXES = (".so", ".pyd", ".dylib")
MISSING_MODULES = {
    "_ssl": "ssl",
    "_ctypes": "ctypes",
    "_bz2": "bz2",
    "_lzma": "lzma",
    "_zstd": "compression.zstd",
    "mmap": "mmap",
    "fcntl": "fcntl",
}
"""Extension modules that Python for WebAssembly lacks, with the modules that need them."""
SOCKET_CALLS = ("socket.socket", "socket.create_connection", "asyncio.open_connection")
SOCKETS_REPLACED = ("urllib3", "httpcore", "httpcore2", "anyio", "truststore", "requests")
"""Packages whose sockets are not used when the SDK's transports are installed."""


@dataclass
class Package:
    """An installed distribution, or a module of the project."""

    name: str
    files: dict[str, Path]
    """Its files, by their paths in the archive."""
    imports: set[str] = field(default_factory=set)
    """What its source imports anywhere, including in functions."""
    opens_sockets: bool = False

    def __post_init__(self) -> None:
        for path in self.files.values():
            if path.suffix == ".py":
                self._scan(path)

    def _scan(self, path: Path) -> None:
        try:
            with warnings.catch_warnings(action="ignore"):
                tree = ast.parse(path.read_bytes())
        # The component's Python may be newer than this one, and reports real errors itself.
        except (SyntaxError, ValueError):
            return
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                self.imports.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                self.imports.add(node.module)
                self.imports.update(f"{node.module}.{alias.name}" for alias in node.names)
            elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
                owner = getattr(node.func.value, "id", "")
                self.opens_sockets |= f"{owner}.{node.func.attr}" in SOCKET_CALLS

    @property
    def native_modules(self) -> list[str]:
        """Its compiled modules that have no Python source to fall back on."""
        stems = (name.partition(".")[0] for name in self.files if name.endswith(NATIVE_SUFFIXES))
        modules = (stem.replace("/", ".") for stem in stems if f"{stem}.py" not in self.files)
        # mypyc keeps the shared code of modules that do have source in a library of this name.
        return sorted(module for module in modules if not module.endswith("__mypyc"))


class Dependencies:
    """The project's modules that `roots` lead to, and the distributions that these need."""

    def __init__(self, folder: Path, roots: Iterable[str]) -> None:
        self.own: list[Package] = []
        self.installed: dict[str, Package] = {}
        providers = metadata.packages_distributions()
        pending, seen = [_top(root) for root in roots], set(SDK)
        while pending:
            name = pending.pop()
            if name in seen:
                continue
            seen.add(name)
            if files := _project_files(folder, name):
                self.own.append(Package(name, files))
                pending += map(_top, self.own[-1].imports)
            elif name not in sys.stdlib_module_names:
                for distribution in providers.get(name, ()):
                    self._add(distribution)
        if "zoneinfo" in self.imports:
            self._add("tzdata")

    def _add(self, name: str) -> None:
        key = re.sub(r"[-_.]+", "-", name).lower()
        if key in self.installed:
            return
        try:
            distribution = metadata.distribution(name)
        # Requirements for other platforms are not installed.
        except metadata.PackageNotFoundError:
            return
        files = {
            file.as_posix(): Path(str(file.locate()))
            for file in distribution.files or ()
            if not {"..", "__pycache__"} & set(file.parts) and Path(str(file.locate())).is_file()
        }
        self.installed[key] = Package(key, files)
        for requirement in distribution.requires or ():
            if not re.search(r";.*\bextra\b", requirement):
                self._add(re.split(r"[^\w.-]", requirement)[0])

    @property
    def packages(self) -> list[Package]:
        return [*self.own, *self.installed.values()]

    @property
    def imports(self) -> set[str]:
        return set().union(*(package.imports for package in self.packages))

    def has(self, module: str) -> bool:
        """Whether the archive has this top-level package."""
        return any(f"{module}/__init__.py" in package.files for package in self.packages)

    def write(self, path: Path) -> None:
        """Writes the archive that `mz_sink.bundle` loads."""
        # As on the import path, a module of the project hides an installed one.
        files = {name: file for each in self.packages[::-1] for name, file in each.files.items()}
        with zipfile.ZipFile(path, "w") as archive:
            for name, file in sorted(files.items()):
                if not name.endswith(NATIVE_SUFFIXES):
                    archive.writestr(zipfile.ZipInfo(name), file.read_bytes(), zipfile.ZIP_DEFLATED)

    def warnings(self) -> Iterator[str]:
        """What will fail if the sink reaches it at run time."""
        for package in self.packages:
            if modules := package.native_modules:
                yield (
                    f"{self._label(package)} has native code ({modules[0]}), which a sink cannot "
                    "load; it works only if it falls back to pure Python"
                )
            if package.opens_sockets and package.name not in SOCKETS_REPLACED:
                yield (
                    f"{self._label(package)} opens sockets, which a sink cannot do; use HTTP, "
                    "`mz_sink.postgres` or `mz_sink.redis`"
                )
        if "zoneinfo" in self.imports and "tzdata" not in self.installed:
            yield "zoneinfo has no time zones in a sink without the package `tzdata`: install it"

    def explain(self, traceback: str) -> str | None:
        """Names the package behind a failed import in the component, if that can be known."""
        missing = re.findall(r"No module named '([\w.]+)'", traceback)
        paths = re.findall(r'File "/\d+/([^"]+)"', traceback)
        importers = [each for path in paths for each in self.packages if path in each.files]
        if missing and missing[-1] in MISSING_MODULES and importers:
            return (
                f"{self._label(importers[-1])} needs `{MISSING_MODULES[missing[-1]]}`, which Python "
                "for WebAssembly does not have"
            )
        culprits = [each for each in self.packages if set(missing) & set(each.native_modules)]
        # `from . import native`, and packages that replace the error with their own.
        if not culprits and "ImportError" in traceback:
            culprits = [each for each in importers[-1:] if each.native_modules]
        if culprits:
            return (
                f"{self._label(culprits[0])} needs native code ({culprits[0].native_modules[0]}), "
                "which a sink cannot load: use a pure Python package instead"
            )
        return None

    def _label(self, package: Package) -> str:
        return f"the {'module' if package in self.own else 'package'} `{package.name}`"


def _top(module: str) -> str:
    return module.partition(".")[0]


def _project_files(folder: Path, name: str) -> dict[str, Path]:
    """The files of a top-level module or package of the project, without hidden ones."""
    if (folder / f"{name}.py").is_file():
        return {f"{name}.py": folder / f"{name}.py"}
    files = {}
    for path in (folder / name).rglob("*"):
        relative = path.relative_to(folder)
        if path.is_file() and not any(
            part.startswith((".", "__pycache__")) for part in relative.parts
        ):
            files[relative.as_posix()] = path
    # A folder of data that happens to be named like a library must not hide it, or be published.
    return files if any(file.endswith(".py") for file in files) else {}
