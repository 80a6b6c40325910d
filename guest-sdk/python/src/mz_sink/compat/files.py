"""A read-only file system with the bundled packages, for libraries that open their data by path.

Each directory of the import path, such as `/1` or `/python`, shows the whole archive.
"""

from __future__ import annotations

import builtins
import errno
import io
import os
import posixpath
import re
import stat
import tokenize
import zipfile
from collections.abc import Callable, Iterator
from functools import wraps
from typing import IO, Any, Self

ROOT = "/0"
"""Where modules that are imported at run time appear to be."""
MOUNT_POINTS = re.compile(r"/(?:\d+|python)(?:/|$)")


class _File(io.BytesIO):
    name: str


class Archive:
    """The files of ZIP archives in memory."""

    def __init__(self, data: bytes) -> None:
        self._zips: dict[str, zipfile.ZipFile] = {}
        self.directories: dict[str, set[str]] = {}
        """The names in each directory. The root is the empty string."""
        self.add(data)

    def add(self, data: bytes) -> None:
        """Adds the files of another archive, which hide those with the same paths."""
        archive = zipfile.ZipFile(io.BytesIO(data))
        for path in archive.namelist():
            self._zips[path] = archive
            while path:
                path, _, name = path.rpartition("/")
                self.directories.setdefault(path, set()).add(name)

    def is_file(self, name: str) -> bool:
        return name in self._zips

    def read(self, name: str) -> bytes:
        self._require_file(name)
        return self._zips[name].read(name)

    def open(
        self,
        name: str,
        mode: str = "r",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
        **_: Any,
    ) -> IO[Any]:
        if set(mode) & set("wax+"):
            raise _error(errno.EROFS, name)
        file = _File(self.read(name))
        file.name = f"{ROOT}/{name}"
        return file if "b" in mode else io.TextIOWrapper(file, encoding or "utf-8", errors, newline)

    def stat(self, name: str, **_: Any) -> os.stat_result:
        mode, size = stat.S_IFDIR | 0o555, 0
        if name not in self.directories:
            self._require_file(name)
            mode, size = stat.S_IFREG | 0o444, self._zips[name].getinfo(name).file_size
        return os.stat_result((mode, hash(name), 0, 1, 0, 0, size, 0, 0, 0))

    def access(self, name: str, mode: int, **_: Any) -> bool:
        return not mode & os.W_OK and (name in self.directories or self.is_file(name))

    def listdir(self, name: str) -> list[str]:
        if name not in self.directories:
            raise _error(errno.ENOTDIR if self.is_file(name) else errno.ENOENT, name)
        return sorted(self.directories[name])

    def _require_file(self, name: str) -> None:
        if not self.is_file(name):
            raise _error(errno.EISDIR if name in self.directories else errno.ENOENT, name)


_mounted: Archive | None = None


def mount(archive: Archive | None) -> None:
    """Until this is called, which is at the end of the build, paths lead to the real files."""
    global _mounted
    _mounted = archive


def install() -> None:
    """Replaces the file functions early, because libraries import them by name."""
    opener = _redirect(io.open, Archive.open, "file")
    vars(builtins)["open"] = vars(io)["open"] = opener
    # Tracebacks read source lines through it.
    vars(tokenize)["_builtin_open"] = opener
    real_scandir = os.scandir
    vars(os).update(
        stat=_redirect(os.stat, Archive.stat),
        lstat=_redirect(os.lstat, Archive.stat),
        access=_redirect(os.access, Archive.access),
        listdir=_redirect(os.listdir, Archive.listdir),
        scandir=lambda path=".": real_scandir(path) if _name(path) is None else _Scan(path),
    )


def _redirect(real: Callable[..., Any], method: Callable[..., Any], keyword: str = "path") -> Any:
    @wraps(real)
    def function(*arguments: Any, **options: Any) -> Any:
        name = _name(arguments[0] if arguments else options.get(keyword))
        if name is None:
            return real(*arguments, **options)
        options.pop(keyword, None)
        return method(_mounted, name, *arguments[1:], **options)

    return function


def _name(path: object) -> str | None:
    """The name in the archive, or None if the path is outside it."""
    if _mounted is None or not isinstance(path, str | os.PathLike):
        return None
    normalized = posixpath.normpath(os.fsdecode(path))
    mount_point = MOUNT_POINTS.match(normalized)
    return normalized[mount_point.end() :] if mount_point else None


def _error(number: int, name: str) -> OSError:
    return OSError(number, os.strerror(number), name)


class _Entry:
    """Like `os.DirEntry`."""

    def __init__(self, directory: str, name: str) -> None:
        self.name = name
        self.path = posixpath.join(directory, name)

    def __fspath__(self) -> str:
        return self.path

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        return os.stat(self.path)

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return posixpath.isdir(self.path)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink


class _Scan(Iterator[_Entry]):
    """Like the result of `os.scandir`."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._entries = iter([_Entry(os.fspath(path), name) for name in os.listdir(path)])

    def __next__(self) -> _Entry:
        return next(self._entries)

    def __enter__(self) -> Self:
        return self

    def close(self, *_: object) -> None:
        self._entries = iter(())

    __exit__ = close
