"""Finds the modules and packages that a sink may import, and what in them cannot work in a sink.

This runs in the Python that builds the component.
"""

from __future__ import annotations

import ast
import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from importlib import metadata
from pathlib import Path

from mz_sink import local_settings, transports
from mz_sink.compat import missing
from mz_sink.engine import zipped

SDK = ("mz_sink", "componentize_py", "componentize_py_types", "wit_world")
NATIVE_SUFFIXES = (".so", ".pyd", ".dylib")
UNUSED_FILES = re.compile(r"\.(so(\.[\d.]+)?|pyd|dylib|pyx|pxd|pxi|c|cc|cpp|h)$")
"""Native code and its source."""
HTTP_CLIENTS = frozenset(["urllib.request", *transports.LIBRARIES])
SOCKET_CLIENTS = ("aiohttp", "pymongo", "redis", "valkey", "websockets")
"""Packages that need sockets for their main purpose, although they also import an HTTP client."""
SOCKETS_REPLACED = ("httpcore", "httpcore2", "anyio", "truststore")
"""Packages whose sockets are not used when the SDK's transports are installed."""
NO_SOCKETS = (
    "opens sockets, which a sink cannot do; use a synchronous HTTP client, `mz_sink.postgres` or "
    "`mz_sink.redis`"
)
AWS_MODELS = re.compile(r"boto(?:3|core)/data/([^/]+)/")

# Parsing the source of a large client library would take longer than the rest of the build.
IMPORT = re.compile(
    r"(?:^|[:;])[ \t]*(?:from +([\w.]+) +)?import +(\([^)]*\)|(?:\\\n|[^\n;#])+)", re.MULTILINE
)
SOCKET_CALL = re.compile(r"(?:socket\.socket|socket\.create_connection|asyncio\.open_connection)\(")
WORD_LITERAL = re.compile(r"""["']([a-z][a-z0-9-]+)(?=["'])""")


@dataclass(eq=False)
class Package:
    """An installed distribution, or a module of the project."""

    name: str
    files: dict[str, Path]
    """Its files, by their paths in the archive."""
    imports: set[str] = field(default_factory=set)
    """What its source imports anywhere, including in functions."""
    opens_sockets: bool = False
    requires: list[Package] = field(default_factory=list)
    aws_services: set[str] = field(default_factory=set)
    """String literals that may be the names of AWS services."""

    def __post_init__(self) -> None:
        sources = [
            path.read_text("latin-1") for path in self.files.values() if path.suffix == ".py"
        ]
        for source in sources:
            self.opens_sockets |= bool(SOCKET_CALL.search(source))
            for module, names in IMPORT.findall(source):
                listed = re.findall(r"(?:^|,)[\s(\\]*([\w.]+)", re.sub("#.*", "", names))
                if not module:
                    self.imports.update(listed)
                elif not module.startswith("."):
                    self.imports.update([module, *(f"{module}.{name}" for name in listed)])
        if self.name not in ("boto3", "botocore") and {"boto3", "botocore"} & self.top_imports:
            self.aws_services = {
                word for source in sources for word in WORD_LITERAL.findall(source)
            }

    @cached_property
    def top_imports(self) -> set[str]:
        return set(map(_top, self.imports))

    @cached_property
    def top_modules(self) -> set[str]:
        modules = (name for name in self.files if name.endswith((".py", *NATIVE_SUFFIXES)))
        return {_top(name.partition("/")[0]) for name in modules}

    @property
    def uses_http(self) -> bool:
        return bool(HTTP_CLIENTS & (self.imports | self.top_imports))

    @property
    def needs_sockets(self) -> bool:
        """HTTP clients open sockets only for side features, such as metrics."""
        if self.name in SOCKET_CLIENTS:
            return True
        is_http_client = any(package.uses_http for package in (self, *self.requires))
        return self.opens_sockets and not is_http_client and self.name not in SOCKETS_REPLACED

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
        self._omitted: list[Package] = []
        """Optional dependencies that are not bundled, because they need native code."""
        self._providers = metadata.packages_distributions()
        pending, seen = [_top(root) for root in roots], set(SDK)
        while pending:
            name = pending.pop()
            if name in seen:
                continue
            seen.add(name)
            if files := _project_files(folder, name):
                self.own.append(Package(name, files))
                pending += self.own[-1].top_imports
            elif name not in sys.stdlib_module_names:
                for distribution in self._providers.get(name, ()):
                    self._add(distribution)
        if "zoneinfo" in self.imports:
            self._add("tzdata")

    def _add(self, name: str) -> Package | None:
        key = _normalized(name)
        if key in self.installed:
            return self.installed[key]
        try:
            distribution = metadata.distribution(name)
        # Requirements for other platforms are not installed.
        except metadata.PackageNotFoundError:
            return None
        files = {
            file.as_posix(): Path(str(file.locate()))
            for file in distribution.files or ()
            if not {"..", "__pycache__"} & set(file.parts) and Path(str(file.locate())).is_file()
        }
        package = self.installed[key] = Package(key, files)
        required, optional = set[str](), set(transports.LIBRARIES)
        for requirement in distribution.requires or ():
            group = optional if re.search(r";.*\bextra\b", requirement) else required
            group.add(_normalized(re.split(r"[^\w.-]", requirement)[0]))
        # An optional dependency is bundled if the package imports it, and it is pure Python.
        optional &= {
            _normalized(provider)
            for module in package.top_imports
            for provider in self._providers.get(module, ())
        }
        for other in sorted(required | optional):
            before = dict(self.installed)
            added = self._add(other)
            new = self.installed.keys() - before.keys()
            if other not in required and any(self.installed[each].native_modules for each in new):
                self._omitted += [self.installed[each] for each in new]
                self.installed = before
            elif added:
                package.requires.append(added)
        return package

    @property
    def packages(self) -> list[Package]:
        return [*self.own, *self.installed.values()]

    @property
    def imports(self) -> set[str]:
        return set().union(*(package.imports for package in self.packages))

    @cached_property
    def unconditional_imports(self) -> set[str]:
        """The modules that the project imports unconditionally, also in functions."""
        paths = [path for own in self.own for path in own.files.values() if path.suffix == ".py"]
        # Other files of a project's package, such as its tests, may never be imported.
        loaded = {getattr(module, "__file__", None) for module in list(sys.modules.values())}
        return {name for path in paths if str(path) in loaded for name in _required_imports(path)}

    @property
    def required_imports(self) -> list[str]:
        """The installed modules among the unconditional imports."""
        provided = {module for each in self.installed.values() for module in each.top_modules}
        provided -= {own.name for own in self.own}
        return sorted(name for name in self.unconditional_imports if _top(name) in provided)

    def has(self, module: str) -> bool:
        """Whether the archive has this top-level package."""
        return any(f"{module}/__init__.py" in package.files for package in self.packages)

    def files(self, packages: Iterable[Package]) -> dict[str, Path]:
        """The files of these packages that a sink can use, by their paths in an archive."""
        # As on the import path, an earlier package hides a later one.
        files = {name: file for each in [*packages][::-1] for name, file in each.files.items()}
        unused = self._unused_aws_services(files)
        return {
            name: file
            for name, file in files.items()
            if not UNUSED_FILES.search(name)
            and not ((model := AWS_MODELS.match(name)) and model[1] in unused)
        }

    def write(self, path: Path) -> None:
        """Writes the archive of all packages that `mz_sink.bundle` loads."""
        path.write_bytes(zipped(self.files(self.packages)))

    def _unused_aws_services(self, files: Iterable[str]) -> set[str]:
        """The models of all services take 20 MB. If the source names some, the rest are unused."""
        services = {model[1] for model in map(AWS_MODELS.match, files) if model}
        if not services:
            return set()
        own = [path for each in self.own for path in each.files.values() if path.suffix == ".py"]
        named = {word for path in own for word in WORD_LITERAL.findall(path.read_text("latin-1"))}
        if not named & services:
            return set()
        return services - named.union(*(each.aws_services for each in self.installed.values()))

    def _imported(self) -> list[Package]:
        """The packages that import statements lead to. Some requirements are never imported."""
        found = list(self.own)
        for importer in found:
            others = (each for each in self.installed.values() if each not in found)
            found += [each for each in others if each.top_modules & importer.top_imports]
        return found

    def warnings(self) -> Iterator[str]:
        """What will fail, or differ from a unit test, if the sink reaches it at run time."""
        for package in self.own:
            for name, path in package.files.items():
                if path.suffix == ".py":
                    yield from local_settings.warnings_for(name, path.read_bytes())
        for package in self._imported():
            if modules := package.native_modules:
                yield (
                    f"{self._label(package)} has native code ({modules[0]}), which a sink cannot "
                    "load; it works only if it falls back to pure Python"
                )
            if package.needs_sockets or (package in self.own and package.opens_sockets):
                yield f"{self._label(package)} {NO_SOCKETS}"
        if "zoneinfo" in self.imports and "tzdata" not in self.installed:
            yield "zoneinfo has no time zones in a sink without the package `tzdata`: install it"

    def explain(self, traceback: str) -> str | None:
        """Names the package behind a failed import in the component, if that can be known."""
        absent = re.findall(
            r"(?:No module named|cannot import name '\w+' from) '([\w.]+)'", traceback
        )
        # Of chained exceptions, the last one's traceback starts at the sink.
        paths = re.findall(r'File "/\d+/([^"]+)"', traceback.rpartition("Traceback (")[2])
        packages = [*self.packages, *self._omitted]
        importers = [each for path in paths for each in packages if path in each.files]
        if absent and importers and (module := absent[-1].lstrip("_")) in missing.MODULES:
            return (
                f"{self._label(importers[-1])} needs `{module}`, which Python for WebAssembly does "
                "not have"
            )
        culprits = [each for each in packages if set(absent) & set(each.native_modules)]
        # `from . import native`, and packages that replace the error with their own.
        if not culprits and "ImportError" in traceback:
            culprits = [each for each in importers[-1:] if each.native_modules]
        if culprits:
            culprit = culprits[0]
            first = next((each for each in importers if each not in self.own), culprit)
            through = "" if first is culprit else f", which `{first.name}` imports,"
            return (
                f"{self._label(culprit)}{through} needs native code ({culprit.native_modules[0]}), "
                "which a sink cannot load: use a pure Python package, or call the HTTP API directly"
            )
        return None

    def _label(self, package: Package) -> str:
        return f"the {'module' if package in self.own else 'package'} `{package.name}`"


def _top(module: str) -> str:
    return module.partition(".")[0]


def _normalized(distribution: str) -> str:
    return re.sub(r"[-_.]+", "-", distribution).lower()


def _required_imports(path: Path) -> Iterator[str]:
    """The absolute imports of a file that are not inside `if`, `try` or `with`."""
    with warnings.catch_warnings(action="ignore"):
        nodes: list[ast.AST] = [ast.parse(path.read_bytes())]
    while nodes:
        node = nodes.pop()
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module
        elif not isinstance(node, ast.If | ast.Try | ast.With):
            nodes += ast.iter_child_nodes(node)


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
