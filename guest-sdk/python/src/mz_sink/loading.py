"""Records what a sink does while it loads, in the Python that builds the component.

A script loads in each instance, after its engine has imported the libraries, and with only the files
that are attached to it. The record shows which libraries and files those are, and whether the sink
can be loaded in that way at all.
"""

from __future__ import annotations

import os
import site
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import wraps
from pathlib import Path
from types import FrameType
from typing import Any

SDK = Path(__file__).parent
MAX_COMPUTATION = 1.0
"""The CPU-seconds without an import above which loading is too slow to repeat in each instance."""


class LoadRecord:
    def __init__(self, folder: Path) -> None:
        self.imports: dict[str, bool] = {}
        """The modules that the project's own code was the first to import, in their order, and
        whether it had changed the environment before."""
        self.modules: list[Path] = []
        """The files of all modules that were loaded."""
        self._folder = folder
        self._libraries = [Path(path) for path in (*site.getsitepackages(), site.USER_SITE) if path]
        self._read: set[Path] = set()
        self._inspected: set[Path] = set()
        self._obstacle: str | None = None
        self._is_recording = False
        self._environment = dict(os.environ)
        self._last_import = time.process_time()

    @contextmanager
    def recording(self) -> Iterator[None]:
        originals = {name: vars(os)[name] for name in ("stat", "lstat", "listdir", "scandir")}
        vars(os).update({name: self._observed(each) for name, each in originals.items()})
        path, loaded = list(sys.path), set(sys.modules)
        sys.addaudithook(self._audit)
        sys.meta_path.insert(0, self)
        self._is_recording = True
        try:
            yield
        finally:
            self._is_recording = False
            sys.meta_path.remove(self)
            vars(os).update(originals)
        self._check_computation()
        if sys.path != path:
            self._obstacle = "changes sys.path"
        for name in sys.modules.keys() - loaded:
            file = getattr(getattr(sys.modules[name], "__spec__", None), "origin", None)
            if (
                file
                and os.path.isabs(file)
                and name.partition(".")[0] not in sys.stdlib_module_names
            ):
                self.modules.append(Path(file))

    def find_spec(self, name: str, *_: object) -> None:
        """Observes an import, and leaves it to the other finders."""
        self._check_computation()
        frame: FrameType | None = sys._getframe(1)
        while frame and frame.f_globals.get("__name__", "").startswith(("importlib", "_frozen")):
            frame = frame.f_back
        if frame and self._is_own(Path(frame.f_code.co_filename)):
            self.imports[name] = os.environ != self._environment

    def _check_computation(self) -> None:
        before, self._last_import = self._last_import, time.process_time()
        if self._last_import - before > MAX_COMPUTATION:
            self._obstacle = "computes for more than a second"

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and self._is_recording and (path := self._own_path(arguments[0])):
            self._read.add(path)
            if arguments[2] & (os.O_WRONLY | os.O_RDWR):
                self._obstacle = f"writes {path.name}"

    def _observed(self, function: Callable[..., Any]) -> Callable[..., Any]:
        listdir = os.listdir

        @wraps(function)
        def observed(path: Any = ".", **options: Any) -> Any:
            result = function(path, **options)
            if self._is_recording and (own := self._own_path(path)):
                self._inspected.add(own)
                if function.__name__ in ("listdir", "scandir"):
                    self._inspected.update(own / name for name in listdir(own))
            return result

        return observed

    def _own_path(self, path: object) -> Path | None:
        """A component has no working directory, so relative paths never reach the project."""
        if not isinstance(path, str | bytes | os.PathLike):
            return None
        normalized = Path(os.path.normpath(os.fsdecode(path)))
        return normalized if self._is_own(normalized) else None

    def _is_own(self, path: Path) -> bool:
        others = (Path(sys.prefix), SDK, *self._libraries)
        return (
            path.is_relative_to(self._folder)
            and "__pycache__" not in path.parts
            and not any(
                path.is_relative_to(other) for other in others if self._folder in other.parents
            )
        )

    def files(self) -> dict[str, Path]:
        """The project's files that were read, by their relative paths."""
        read = (path for path in (*self._read, *self.modules) if self._is_own(path))
        return {path.relative_to(self._folder).as_posix(): path for path in read if path.is_file()}

    def obstacle(self, attached: Mapping[str, Path]) -> str | None:
        """What the sink does that a script with the files `attached` cannot do."""
        for name in attached:
            # Hidden files often have secrets, which would be copied into the component.
            if name.startswith(".") or "/." in name:
                return f"reads the hidden file {name}"
        known = {each for path in attached.values() for each in (path, *path.parents)}
        for path in sorted(self._inspected - known):
            if path.name != "__pycache__":
                return f"looks at {path.relative_to(self._folder)} without reading it"
        for path in sorted(self.modules):
            if path not in known and not any(map(path.is_relative_to, (SDK, *self._libraries))):
                return f"imports {path}, which is neither installed nor part of the project"
        for name in self.libraries(attached):
            if self.imports[name]:
                return f"sets environment variables before it imports {name}"
        return self._obstacle

    def libraries(self, attached: Iterable[str]) -> list[str]:
        """The imported modules that belong neither to the project nor to the standard library."""
        others = {*top_modules(attached), *sys.stdlib_module_names, "mz_sink"}
        return [name for name in self.imports if name.partition(".")[0] not in others]


def top_modules(files: Iterable[str]) -> list[str]:
    """The top-level modules and packages that these files belong to."""
    sources = (file.removesuffix(".py") for file in files if file.endswith(".py"))
    return sorted({source.partition("/")[0] for source in sources})
