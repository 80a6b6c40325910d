"""Records what a sink does while it loads, in the Python that builds the component.

A script loads in each instance, after its engine has imported the libraries, and with only the files
that are attached to it. The record shows which libraries and files those are, and whether the sink
can be loaded in that way at all.
"""

from __future__ import annotations

import builtins
import importlib.util
import io
import os
import re
import site
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, chdir, contextmanager
from functools import wraps
from pathlib import Path
from tempfile import TemporaryDirectory
from types import FrameType
from typing import Any

from mz_sink import compat
from mz_sink.import_order import LibraryGlobals, LibraryImport

SDK = Path(__file__).parent
STANDARD_LIBRARY = Path(os.__file__).parent
MAX_COMPUTATION = 1.0
"""The CPU-seconds without an import above which loading is too slow to repeat in each instance."""
RUN_TIME_FILES = re.compile(r"^\.|\.(toml|wasm|partial)$|\.checkpoint|\.dead-letters\.")
"""The names of hidden files, configurations, components and the state of a running sink."""


class LoadRecord:
    def __init__(self, folder: Path) -> None:
        self.imports: dict[str, LibraryImport] = {}
        """The modules that the project's own code was the first to import, in their order."""
        self.modules: dict[str, Path] = {}
        """The files of the modules that were loaded, apart from the standard library."""
        self._folder = folder
        self._libraries = [Path(path) for path in (*site.getsitepackages(), site.USER_SITE) if path]
        self._globals = LibraryGlobals()
        self._imported_by_libraries: set[str] = set()
        self._read: set[Path] = set()
        """The files that were opened with `open`, which is what a script can do."""
        self._accessed: set[Path] = set()
        """The files that were opened in any way, including by an import."""
        self._inspected: set[Path] = set()
        self._obstacle: str | None = None
        self._is_recording = False
        self._last_import = time.process_time()

    @contextmanager
    def recording(self) -> Iterator[None]:
        """Also hides the environment and the working directory, as a component does."""
        path, loaded = list(sys.path), set(sys.modules)
        with ExitStack() as patches:
            empty = patches.enter_context(TemporaryDirectory())
            functions = ("stat", "lstat", "access", "listdir", "scandir")
            observed = {name: self._observed(vars(os)[name], self._inspected) for name in functions}
            opener = {"open": self._observed(io.open, self._read)}
            for module, changes in (
                (os, observed),
                (io, opener),
                (builtins, opener | {"__import__": self._observed_import()}),
            ):
                patches.callback(
                    vars(module).update, {name: vars(module)[name] for name in changes}
                )
                vars(module).update(changes)
            patches.callback(_set_environment, dict(os.environ))
            _set_environment(compat.ENVIRONMENT)
            patches.enter_context(chdir(empty))
            sys.addaudithook(self._audit)
            sys.meta_path.insert(0, self)
            patches.callback(sys.meta_path.remove, self)
            patches.callback(setattr, self, "_is_recording", False)
            self._is_recording = True
            yield
        self._check_computation()
        if sys.path != path:
            self._obstacle = "changes sys.path"
        for name in sys.modules.keys() - loaded:
            file = getattr(getattr(sys.modules[name], "__spec__", None), "origin", None)
            if not file or not os.path.isabs(file):
                continue
            # Generated modules of the standard library, such as `_sysconfigdata`, are not listed.
            is_standard = (
                _top(name) in sys.stdlib_module_names or Path(file).parent == STANDARD_LIBRARY
            )
            if not is_standard or self._is_own(Path(file)):
                self.modules[name] = Path(file)

    def find_spec(self, name: str, *_: object) -> None:
        """Observes an import, and leaves it to the other finders."""
        self._check_computation()
        frames = [
            frame for frame in _callers() if not _module(frame).startswith(("importlib", "_frozen"))
        ]
        own = [frame for frame in frames if self._is_own(Path(frame.f_code.co_filename))]
        if not own:
            return
        if frames[0] is not own[0]:
            self._imported_by_libraries.add(name)
            return
        files = (
            getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values())
        )
        executed = {
            Path(file): sys.maxsize for file in files if file and file.startswith(str(self._folder))
        }
        executed |= {
            Path(each.f_code.co_filename): each.f_lineno
            for each in own
            if each.f_code.co_name == "<module>"
        }
        executed = {file: line for file, line in executed.items() if self._is_own(file)}
        self.imports[name] = LibraryImport(
            name, executed, os.environ != compat.ENVIRONMENT, {*self._globals.changed}
        )

    def _observed_import(self) -> Callable[..., Any]:
        """Separates what the project's code does to libraries from what their imports do."""
        real_import = builtins.__import__

        def observed(*arguments: Any, **options: Any) -> Any:
            if not (self._is_recording and self._is_own(Path(sys._getframe(1).f_code.co_filename))):
                return real_import(*arguments, **options)
            self._globals.compare()
            module = real_import(*arguments, **options)
            if not self._is_own(Path(vars(module).get("__file__") or "/")):
                self._globals.record()
            return module

        return observed

    def _check_computation(self) -> None:
        before, self._last_import = self._last_import, time.process_time()
        if self._last_import - before > MAX_COMPUTATION:
            self._obstacle = "computes for more than a second"

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event != "open" or not self._is_recording:
            return
        file = arguments[0]
        if isinstance(file, str) and "__pycache__" in file:
            # Python reads this file instead of its source, and writes it under another name.
            if not file.endswith(".pyc"):
                return
            file = importlib.util.source_from_cache(file)
        if path := self._own_path(file):
            self._accessed.add(path)
            if arguments[2] & (os.O_WRONLY | os.O_RDWR):
                self._obstacle = f"writes {path.name}"

    def _observed(self, function: Callable[..., Any], paths: set[Path]) -> Callable[..., Any]:
        listdir = os.listdir

        @wraps(function)
        def observed(*arguments: Any, **options: Any) -> Any:
            result = function(*arguments, **options)
            path = arguments[0] if arguments else options.get("path", options.get("file"))
            if self._is_recording and (own := self._own_path(path)):
                paths.add(own)
                caller = _module(sys._getframe(1))
                # Libraries look for their own metadata in every folder of the import path.
                is_search = caller.startswith(("importlib.metadata", "importlib_metadata"))
                if function.__name__ in ("listdir", "scandir") and not is_search:
                    paths.update(own / name for name in listdir(own))
                    if caller == "pkgutil":
                        self._obstacle = "looks for modules with pkgutil"
            return result

        return observed

    def _own_path(self, path: object) -> Path | None:
        """A component has no working directory, so relative paths never reach the project."""
        if not isinstance(path, str | bytes | os.PathLike):
            return None
        normalized = Path(os.path.normpath(os.fsdecode(path)))
        return normalized if self._is_own(normalized) else None

    def _is_own(self, path: Path) -> bool:
        if not path.is_relative_to(self._folder) or "__pycache__" in path.parts:
            return False
        others = (Path(sys.prefix), SDK, *self._libraries)
        return not any(path.is_relative_to(each) for each in others if self._folder in each.parents)

    def files(self) -> dict[str, Path]:
        """The project's files that were read or imported, by their relative paths."""
        read = (path for path in (*self._read, *self.modules.values()) if self._is_own(path))
        return {path.relative_to(self._folder).as_posix(): path for path in read if path.is_file()}

    def inputs(self) -> dict[str, Path | bytes]:
        """What can affect an engine that loads the sink, by relative paths. That has the whole project
        in view, and may take other branches than this process did. Of a file that was only looked
        at, the name counts."""
        files: dict[Path, Path | bytes] = dict.fromkeys(self._inspected, b"")
        for folder, folders, names in os.walk(self._folder):
            folders[:] = [name for name in folders if self._is_source(Path(folder, name))]
            paths = (Path(folder, name) for name in names)
            files |= {path: path for path in paths if self._is_source(path) and path.is_file()}
        files |= {path: path for path in self._accessed if path.is_file()}
        return {path.relative_to(self._folder).as_posix(): file for path, file in files.items()}

    def _is_source(self, path: Path) -> bool:
        return self._is_own(path) and not RUN_TIME_FILES.search(path.name)

    def obstacle(self, attached: Mapping[str, Path]) -> str | None:
        """What the sink does that a script with the files `attached` cannot do."""
        return self._obstacle or next(self._obstacles(attached), None)

    def _obstacles(self, attached: Mapping[str, Path]) -> Iterator[str]:
        for name in attached:
            # Hidden files often have secrets, which would be copied into the component.
            if name.startswith(".") or "/." in name:
                yield f"reads the hidden file {name}"
        known = {each for path in attached.values() for each in (path, *path.parents)}
        for path in sorted(self._inspected - known):
            if path.name != "__pycache__" and path.exists():
                yield f"looks at {path.relative_to(self._folder)} without reading it"
        imported = set()
        for name, path in sorted(self.modules.items()):
            base = name.replace(".", "/")
            if path in (attached.get(f"{base}.py"), attached.get(f"{base}/__init__.py")):
                imported.add(path)
            elif not any(map(path.is_relative_to, (SDK, *self._libraries))):
                yield f"imports {name}, which is not installed, or only with `pip install -e`"
        for path in sorted(self._accessed - self._read - imported):
            if path.is_file():
                yield f"reads {path.relative_to(self._folder)} without `open`"
        own = top_modules(attached)
        for name in sorted(self._imported_by_libraries & {*own}):
            yield f"uses a library that imports the project's module {name}"
        for name in self.libraries(attached):
            if preparation := self.imports[name].preparation(own):
                yield f"{preparation} before it imports {name}"

    def libraries(self, attached: Iterable[str]) -> list[str]:
        """The imported modules that belong neither to the project nor to the standard library."""
        others = {*top_modules(attached), *sys.stdlib_module_names, "mz_sink"}
        return [name for name in self.imports if _top(name) not in others]


def _set_environment(variables: Mapping[str, str]) -> None:
    os.environ.clear()
    os.environ.update(variables)


def _callers() -> Iterator[FrameType]:
    """The frames outside this module, from the innermost one."""
    frame: FrameType | None = sys._getframe()
    while frame:
        if _module(frame) != __name__:
            yield frame
        frame = frame.f_back


def _module(frame: FrameType) -> str:
    return frame.f_globals.get("__name__", "")


def _top(module: str) -> str:
    return module.partition(".")[0]


def top_modules(files: Iterable[str]) -> list[str]:
    """The top-level modules and packages that these files belong to."""
    sources = (file.removesuffix(".py") for file in files if file.endswith(".py"))
    return sorted({source.partition("/")[0] for source in sources})
