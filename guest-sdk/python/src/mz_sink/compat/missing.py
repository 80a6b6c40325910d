"""Lets a library import a standard module that WebAssembly lacks, as long as it does not use it.

Many libraries import `mmap` or `fcntl` at the top for a feature that a sink never reaches. Such an
import gets a placeholder, which raises when it is used. An import inside `try` still fails, so that
the library takes its own fallback.
"""

from __future__ import annotations

import builtins
import dis
import sys
from collections.abc import Collection
from types import FrameType, ModuleType
from typing import Any, NoReturn

MODULES = frozenset(
    [
        "bz2",
        "ctypes",
        "curses",
        "fcntl",
        "grp",
        "lzma",
        "mmap",
        "pty",
        "pwd",
        "readline",
        "resource",
        "syslog",
        "termios",
        "tty",
    ]
)


def install(own_modules: Collection[str]) -> None:
    """The sink's own modules get no placeholders, so their imports fail during the build."""
    real_import = builtins.__import__

    def import_or_placeholder(name: str, *arguments: Any, **options: Any) -> Any:
        try:
            return real_import(name, *arguments, **options)
        except Exception as error:
            top, frame = name.partition(".")[0], sys._getframe(1)
            if isinstance(error, ModuleNotFoundError) and top in MODULES:
                is_library = _package(frame) not in {*own_modules, *sys.stdlib_module_names}
                if is_library and not _has_fallback(frame):
                    return _Module(top)
            # This frame would follow every import in a traceback.
            error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
            raise

    builtins.__import__ = import_or_placeholder  # type: ignore[assignment]


def _package(frame: FrameType) -> str:
    return frame.f_globals.get("__name__", "").partition(".")[0]


def _has_fallback(importer: FrameType) -> bool:
    """Whether the library may expect the import to fail: it is in a function, or it or the import
    of an enclosing module is inside `try` or `with`."""
    if importer.f_code.co_name != "<module>":
        return True
    frame: FrameType | None = importer
    while frame:
        if frame.f_code.co_name == "<module>":
            handlers = dis.Bytecode(frame.f_code).exception_entries  # type: ignore[attr-defined]
            if any(handler.start <= frame.f_lasti < handler.end for handler in handlers):
                return True
        frame = frame.f_back
    return False


class _Module(ModuleType):
    def __getattr__(self, name: str) -> type:
        if name.startswith("__"):
            raise AttributeError(name)
        # A class also works in annotations, `isinstance` and `except`.
        return _Member(name, (Exception,), {"missing_module": self.__name__})


class _Member(type):
    missing_module: str

    def __call__(cls, *_: Any, **__: Any) -> NoReturn:
        raise ModuleNotFoundError(
            f"No module named '{cls.missing_module}'", name=cls.missing_module
        )

    def __getattr__(cls, name: str) -> NoReturn:
        if name.startswith("_"):
            raise AttributeError(name)
        cls()
