"""Builds the engine of a component, which is Python with the SDK and the libraries, and attaches the
author's code to it as data."""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import re
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

from mz_sink.loading import SDK
from mz_sink.world import Refusal

ARCHIVE = "mz_sink_bundle.zip"
SECTION = b"mz-sink-script"
"""The custom section in which the host looks for the script."""
MAX_ENGINES = 32
"""The least recently used engines beyond this number are removed from the cache."""
INSTALLATION_FILES = re.compile(
    r"^\.\./|__pycache__/|\.dist-info/(INSTALLER|REQUESTED|direct_url\.json)\b"
)
"""What an installer adds to a package. The scripts among it have the path of their environment."""
PROJECT_CACHE = "__pycache__/mz-sink-engine"
TOOL = "import sys, componentize_py; sys.exit(componentize_py.script())"
"""The program `componentize-py`. Its file names the folder that it was installed in, and would not
start after the project was moved."""


class BuildError(Refusal):
    """componentize-py has failed. The text is its reason."""


@dataclass(frozen=True)
class Engine:
    app: str
    """The module that runs while the engine is built."""
    world: str
    wit: Mapping[str, bytes]
    archive: Mapping[str, Path]
    """The files that can be read and imported at run time."""

    def build(self, *python_path: Path) -> bytes:
        environment = dict(os.environ, RUST_BACKTRACE="0")
        if sys.prefix != sys.base_prefix:
            # Packages come from the environment that runs this program, even if it is not activated.
            environment["VIRTUAL_ENV"] = sys.prefix
        with tempfile.TemporaryDirectory(prefix="mz-sink-build-") as folder:
            work, out = Path(folder), Path(folder, "engine.wasm")
            for name, text in self.wit.items():
                (work / "wit" / name).parent.mkdir(parents=True, exist_ok=True)
                (work / "wit" / name).write_bytes(text)
            (work / ARCHIVE).write_bytes(zipped(self.archive))
            (work / "mz_sink_app.py").write_text(self.app)
            command = [sys.executable, "-P", "-c", TOOL, "--quiet"]
            command += ["--wit-path", str(work / "wit"), "--world", self.world, "componentize"]
            # The SDK may be outside the environment's packages, for example in an editable install.
            for path in (work, *python_path, SDK.parent):
                command += ["--python-path", str(path)]
            command += ["--output", str(out), "mz_sink_app"]
            done = subprocess.run(
                command, env=environment, capture_output=True, text=True, check=False
            )
            if done.returncode != 0:
                # The tool reports everything as a failed assertion, after a traceback of its own.
                reason = done.stderr.rpartition("AssertionError: ")[2]
                raise BuildError(reason.partition("\n\nCaused by:")[0].strip())
            return out.read_bytes()

    def cached(self, modules: Mapping[str, Path]) -> bytes:
        """Builds the engine, unless an earlier build of any project has needed the same one.
        `modules` are those that it imports, which need not be in its archive."""
        base = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
        file = base / "mz-wasm-sink/engines" / self._entry(modules, {})
        notice = "for these libraries, once; later builds of all projects reuse it"
        return _cached(file, MAX_ENGINES, self.build, notice)

    def cached_in_project(
        self, folder: Path, modules: Mapping[str, Path], files: Mapping[str, Path | bytes]
    ) -> bytes:
        """As `cached`, for an engine that loads the project in `folder`, and may read `files`. Every
        edit needs another one, which must not displace the shared engines."""
        file = folder / PROJECT_CACHE / self._entry(modules, files)
        return _cached(file, 1, lambda: self.build(folder), "with the sink's code")

    def is_cached_in_project(
        self, folder: Path, modules: Mapping[str, Path], files: Mapping[str, Path | bytes]
    ) -> bool:
        return (folder / PROJECT_CACHE / self._entry(modules, files)).exists()

    def _entry(self, modules: Mapping[str, Path], files: Mapping[str, Path | bytes]) -> str:
        """A file name that depends on what the engine contains, and not on where that is installed."""
        archived = {*self.archive.values()}
        others = {name: path for name, path in modules.items() if path not in archived}
        digests = [
            [(name, _digest(content)) for name, content in _contents(each)]
            for each in (self.archive, others, files)
        ]
        tool = metadata.version("componentize-py")
        inputs = (tool, self.app, self.world, sorted(self.wit.items()), digests)
        return f"{_digest(repr(inputs).encode()).hex()}.engine"


def _cached(file: Path, max_entries: int, build: Callable[[], bytes], notice: str) -> bytes:
    # An entry begins with the digest of its engine, so a damaged one is built again.
    with contextlib.suppress(OSError), file.open("rb") as entry:
        if entry.read(hashlib.sha256().digest_size) == _digest(engine := entry.read()):
            with contextlib.suppress(OSError):
                file.touch()
            return engine
    print(f"building the Python engine {notice}", flush=True)
    engine = build()
    try:
        _store(file, _digest(engine) + engine, max_entries)
    except OSError as error:
        print(f"warning: the engine was not cached: {error}", file=sys.stderr)
    return engine


def _contents(files: Mapping[str, Path | bytes]) -> Iterator[tuple[str, bytes]]:
    """The files by name, without what differs between two installations of a package."""
    for name, file in sorted(files.items()):
        if INSTALLATION_FILES.search(name):
            continue
        content = file if isinstance(file, bytes) else file.read_bytes()
        if name.endswith(".dist-info/RECORD"):
            lines = content.decode().splitlines()
            kept = (line for line in lines if not INSTALLATION_FILES.search(line))
            content = "".join(f"{line}\n" for line in sorted(kept)).encode()
        yield name, content


def _digest(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def _store(file: Path, entry: bytes, max_entries: int) -> None:
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as partial:
        partial.write(entry)
    os.replace(partial.name, file)
    # Another build may remove a file meanwhile.
    with contextlib.suppress(FileNotFoundError):
        entries = sorted(file.parent.iterdir(), key=lambda path: -path.stat().st_mtime)
        for old in entries[max_entries:]:
            old.unlink()


def zipped(files: Mapping[str, Path | bytes]) -> bytes:
    """A ZIP archive that depends only on the names and contents of the files."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, content in _contents(files):
            archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return data.getvalue()


def attach(engine: bytes, script: bytes) -> bytes:
    """Returns the component."""
    content = bytes([len(SECTION)]) + SECTION + script
    size = [len(content) >> shift & 0x7F | 0x80 for shift in (0, 7, 14, 21)]
    return engine + bytes([0, *size, len(content) >> 28]) + content
