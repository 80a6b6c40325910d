"""Finds top-level code that sets a library up before it imports it. An engine imports the library
first, so that code would have no effect."""

from __future__ import annotations

import ast
import sys
import warnings
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType


class LibraryGlobals:
    """Detects assignments to the variables of loaded modules, by whatever means."""

    def __init__(self) -> None:
        self.changed: set[str] = set()
        """The top-level packages whose variables have changed between two imports."""
        self._recorded: dict[str, dict[str, object]] = {}

    def record(self) -> None:
        modules = [(name, each) for name, each in sys.modules.items() if type(each) is ModuleType]
        self._recorded = {
            name: dict(vars(module))
            for name, module in modules
            if name.partition(".")[0] not in sys.stdlib_module_names
        }

    def compare(self) -> None:
        for name, recorded in self._recorded.items():
            current = getattr(sys.modules.get(name), "__dict__", {})
            new = (value for key, value in current.items() if recorded.get(key) is not value)
            # Importing a submodule assigns it to its package.
            if not all(isinstance(value, ModuleType) for value in new):
                self.changed.add(name.partition(".")[0])


@dataclass(frozen=True)
class LibraryImport:
    """The first import of a module by the project's own code."""

    name: str
    executed: Mapping[Path, int]
    """The project's modules that had begun to run, each with the line that it had reached."""
    has_environment: bool
    """Whether environment variables had been set."""
    changed: Collection[str]
    """The top-level packages whose variables had been assigned. The module may read any of them."""

    def preparation(self, own_modules: Collection[str]) -> str | None:
        """What the project has done before that can change how the module loads."""
        if self.has_environment:
            return "sets environment variables"
        for file, reached in self.executed.items():
            with warnings.catch_warnings(action="ignore"):
                nodes = list(_top_level(ast.parse(file.read_bytes())))
            packages = dict(_imported_names(nodes))
            for node in nodes:
                package = packages.get(_root(node))
                if not package or package in own_modules or getattr(node, "lineno", 0) > reached:
                    continue
                if isinstance(getattr(node, "ctx", None), ast.Store | ast.Del):
                    return f"changes {ast.unparse(node)}"
                if isinstance(node, ast.Call) and package == self.name.partition(".")[0]:
                    return f"calls {ast.unparse(node.func)}"
        libraries = sorted({*self.changed} - {*own_modules, "mz_sink"})
        return f"changes a variable of {libraries[0]}" if libraries else None


def _top_level(node: ast.AST) -> Iterator[ast.AST]:
    """The nodes that run when a module is imported."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            yield child
            yield from _top_level(child)


def _imported_names(nodes: list[ast.AST]) -> Iterator[tuple[str, str]]:
    """The names that import statements bind, each with its top-level package."""
    for node in nodes:
        if isinstance(node, ast.Import):
            for alias in node.names:
                package = alias.name.partition(".")[0]
                yield alias.asname or package, package
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            for alias in node.names:
                yield alias.asname or alias.name, node.module.partition(".")[0]


def _root(node: ast.AST) -> str:
    """The name `a` of an expression such as `a.b[0]()`. A bare name has none."""
    inner = node
    while isinstance(inner, ast.Attribute | ast.Subscript | ast.Call):
        inner = inner.func if isinstance(inner, ast.Call) else inner.value
    return inner.id if isinstance(inner, ast.Name) and inner is not node else ""
