"""Builds the engine of a component, which is Python with the SDK and the libraries, and attaches the
author's code to it as data."""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Mapping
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

    def cached(self, modules: Iterable[Path]) -> bytes:
        """Builds the engine, unless an earlier build of any project has needed the same one.
        `modules` are the files that it imports, which need not be in its archive."""
        files = {
            **self.archive,
            **{str(path): path for path in {*modules} - {*self.archive.values()}},
        }
        digests = sorted((name, _digest(path.read_bytes())) for name, path in files.items())
        inputs = (metadata.version("componentize-py"), self.app, sorted(self.wit.items()), digests)
        base = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
        file = base / "mz-wasm-sink/engines" / f"{_digest(repr(inputs).encode()).hex()}.engine"
        # An entry begins with the digest of its engine, so a damaged one is built again.
        with contextlib.suppress(OSError), file.open("rb") as entry:
            if entry.read(hashlib.sha256().digest_size) == _digest(engine := entry.read()):
                file.touch()
                return engine
        print(
            "building the Python engine for these libraries; later builds will reuse it",
            flush=True,
        )
        engine = self.build()
        try:
            _store(file, _digest(engine) + engine)
        except OSError as error:
            print(
                f"warning: the engine was not cached, so set XDG_CACHE_HOME: {error}",
                file=sys.stderr,
            )
        return engine


def _digest(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def _store(file: Path, entry: bytes) -> None:
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as partial:
        partial.write(entry)
    os.replace(partial.name, file)
    # Another build may remove a file meanwhile.
    with contextlib.suppress(FileNotFoundError):
        entries = sorted(file.parent.iterdir(), key=lambda path: -path.stat().st_mtime)
        for old in entries[MAX_ENGINES:]:
            old.unlink()


def zipped(files: Mapping[str, Path | bytes]) -> bytes:
    """A ZIP archive that depends only on the names and contents of the files."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, file in sorted(files.items()):
            content = file if isinstance(file, bytes) else file.read_bytes()
            archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return data.getvalue()


def attach(engine: bytes, script: bytes) -> bytes:
    """Returns the component."""
    content = bytes([len(SECTION)]) + SECTION + script
    size = [len(content) >> shift & 0x7F | 0x80 for shift in (0, 7, 14, 21)]
    return engine + bytes([0, *size, len(content) >> 28]) + content
