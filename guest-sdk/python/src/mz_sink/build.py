"""Makes a component of the project in a folder: `python -m mz_sink.build [--out FILE] [FOLDER]`."""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import os
import re
import subprocess
import sys
import tempfile
import tomllib
import traceback
from dataclasses import dataclass
from pathlib import Path

from mz_sink import host, transports
from mz_sink.calls import OPTIONAL_EXPORTS, Calls
from mz_sink.dependencies import Dependencies

CONTRACT = "0.1.0"
"""The oldest version of the contract that this SDK is for."""
CONTRACTS = (CONTRACT, "0.1.1", "0.1.2")
"""All these versions. A world may mix them."""
ADDED_IN = {"redis": "0.1.1"}
"""The first version of each interface that the oldest one does not have."""

APP = """\
import os
from mz_sink import imports, runtime, transports
imports.connect({capabilities!r})
runtime.prepare()
transports.install({libraries!r})
{sdk_imports}

from mz_sink.component import component
from {module} import {name} as author

globals().update(component(author))
runtime.seal(os.path.join(os.path.dirname(__file__), {archive!r}))
"""
ARCHIVE = "mz_sink_bundle.zip"


TOOL = "import sys, componentize_py; sys.exit(componentize_py.script())"
"""The program `componentize-py`. Its file names the folder that it was installed in, and would not
start after the project was moved."""


class Refusal(Exception):
    """An error that the author of a sink can fix."""


@dataclass(frozen=True)
class Project:
    folder: Path
    name: str
    module: str
    sink: str
    world: str
    capabilities: tuple[str, ...]
    exports: tuple[str, ...] = ()
    """The optional interfaces that the world exports."""
    include: tuple[str, ...] = ()
    """Modules to bundle although no import statement names them."""
    export_version: str = CONTRACT
    """The version of the contract that all exports of the world have."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m mz_sink.build", description=__doc__)
    parser.add_argument("--out", "-o", type=Path, help="the output file (default: NAME.wasm)")
    parser.add_argument("folder", type=Path, nargs="?", default=Path())
    arguments = parser.parse_args()
    try:
        project = read_project(arguments.folder.resolve())
        check(project)
        componentize(project, (arguments.out or Path(f"{project.name}.wasm")).resolve())
    except Refusal as refusal:
        sys.exit(f"error: {refusal}")


def read_project(folder: Path) -> Project:
    try:
        manifest = tomllib.loads(
            _read(folder, "pyproject.toml", "run this in a sink's project directory")
        )
    except tomllib.TOMLDecodeError as error:
        raise Refusal(f"pyproject.toml: {error}") from None
    settings = manifest.get("tool", {}).get("mz-sink", {})
    found = re.fullmatch(r"([\w.]+):(\w+)", settings.get("sink", ""))
    if not found:
        raise Refusal('pyproject.toml must name the sink: [tool.mz-sink] sink = "module:Class"')
    name = manifest.get("project", {}).get("name", found[2])
    world = _read(folder, "wit/world.wit", "it declares the capabilities that the sink may request")
    include = settings.get("include", [])
    if not isinstance(include, list) or not all(isinstance(module, str) for module in include):
        raise Refusal("pyproject.toml: [tool.mz-sink] include must be a list of module names")
    world_name, capabilities, exports, version = _read_world(world)
    return Project(
        folder, name, found[1], found[2], world_name, capabilities, exports, tuple(include), version
    )


def _read_world(text: str) -> tuple[str, tuple[str, ...], tuple[str, ...], str]:
    """Returns the world's name, capabilities and optional exports, and the version it exports."""
    code = re.sub(r"//.*", "", text)
    world = re.search(r"\bworld\s+([\w-]+)", code)
    if not world:
        raise Refusal("wit/world.wit defines no world")
    if re.search(r"\binclude\b", code):
        raise Refusal(
            "wit/world.wit includes another world: name each import, so that operators see what "
            "the sink asks for"
        )
    for version in re.findall(r"materialize:sink/[\w-]+@([\w.+-]+)", code):
        if version not in CONTRACTS:
            raise Refusal(
                f"wit/world.wit names version {version} of the contract, but this SDK is for "
                f"{', '.join(CONTRACTS)}: change the version, or use the SDK for {version}"
            )
    imports = re.findall(r"\bimport\s+materialize:sink/([\w-]+)", code)
    exports = dict(re.findall(r"\bexport\s+materialize:sink/([\w-]+)@([\w.+-]+)", code))
    if len(set(exports.values())) > 1:
        raise Refusal("wit/world.wit exports several versions of the contract: use one for all")
    capabilities = tuple(name for name in host.CAPABILITIES if name in imports)
    optional = tuple(name for name in OPTIONAL_EXPORTS if name in exports)
    return world[1], capabilities, optional, exports.get("sink", CONTRACT)


def _read(folder: Path, name: str, purpose: str) -> str:
    try:
        return (folder / name).read_text()
    except FileNotFoundError:
        raise Refusal(f"{folder} has no {name}: {purpose}") from None


def check(project: Project) -> None:
    """Loads the sink in this process first, because mistakes have clear error texts here."""
    sys.path.insert(0, str(project.folder))
    try:
        module = importlib.import_module(project.module)
        if not hasattr(module, project.sink):
            raise Refusal(
                f"{project.module} has no {project.sink}, which pyproject.toml names as the sink"
            )
        calls = Calls(getattr(module, project.sink))
    except (Refusal, KeyboardInterrupt):
        raise
    # A module that calls `sys.exit` would end the build without a word.
    except BaseException as error:
        raise Refusal(f"{_place(error, project.folder)}{_reason(error)}") from None
    for name in sorted(host.needed - set(project.capabilities)):
        raise Refusal(
            f"the sink uses {name}, which its world does not have: add "
            f"`import materialize:sink/{name}@{ADDED_IN.get(name, CONTRACT)};` to wit/world.wit"
        )
    for name in OPTIONAL_EXPORTS:
        missing = calls.missing(name)
        if missing and name in project.exports:
            raise Refusal(
                f"wit/world.wit exports {name}, but the sink has no method {missing[0]}: add the "
                "method, or remove the export"
            )
        if not missing and name not in project.exports:
            _warn(
                f"the host will not use the sink's {name}: add "
                f"`export materialize:sink/{name}@{project.export_version};` to wit/world.wit"
            )


def _warn(message: str) -> None:
    print(f"warning: {message}", file=sys.stderr)


def _libraries(project: Project, dependencies: Dependencies) -> tuple[str, ...]:
    """The HTTP libraries whose transports the sink needs."""
    libraries = tuple(filter(dependencies.has, transports.LIBRARIES))
    if {"http.client", "urllib.request"} & {*dependencies.imports, *project.include}:
        libraries = ("http.client", *libraries)
    if libraries and "http" not in project.capabilities:
        _warn(
            f"{libraries[-1]} cannot send requests: add "
            f"`import materialize:sink/http@{CONTRACT};` to wit/world.wit"
        )
        return ()
    return libraries


def _place(error: BaseException, folder: Path) -> str:
    """The innermost line of the author's own code, if there is one."""
    lines = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    if isinstance(error, SyntaxError):
        lines.append((error.filename or "", error.lineno))
    for name, line in reversed(lines):
        path = Path(name)
        if path.is_relative_to(folder) and not path.is_relative_to(sys.prefix):
            return f"{path.relative_to(folder)}:{line}: "
    return ""


def _reason(error: BaseException) -> str:
    reason = f"{type(error).__name__}: {error}"
    if isinstance(error, ModuleNotFoundError):
        reason += ": add its package to requirements.txt, and reinstall the requirements"
    return reason


def componentize(project: Project, out: Path) -> None:
    if importlib.util.find_spec("componentize_py") is None:
        raise Refusal("componentize-py is missing: run `pip install componentize-py==0.25.1`")
    environment = dict(os.environ, RUST_BACKTRACE="0")
    if sys.prefix != sys.base_prefix:
        # Packages come from the environment that runs this program, whether it is activated or not.
        environment["VIRTUAL_ENV"] = sys.prefix
    dependencies = Dependencies(project.folder, [project.module, *project.include])
    partial = out.with_suffix(".partial")
    with tempfile.TemporaryDirectory(prefix="mz-sink-build-") as work:
        dependencies.write(Path(work) / ARCHIVE)
        app = APP.format(
            module=project.module,
            name=project.sink,
            capabilities=project.capabilities,
            libraries=_libraries(project, dependencies),
            archive=ARCHIVE,
            # The archive does not have the SDK, and a function may import these later.
            sdk_imports="\n".join(
                f"import mz_sink.{name}"
                for name in project.capabilities
                if f"mz_sink.{name}" in dependencies.imports
            ),
        )
        (Path(work) / "mz_sink_app.py").write_text(app)
        command = [sys.executable, "-P", "-c", TOOL, "--quiet"]
        command += ["--wit-path", str(project.folder / "wit")]
        command += ["--world", project.world, "componentize"]
        # The SDK may be outside the environment's packages, for example in an editable install.
        for path in (work, project.folder, Path(host.__file__).parents[1]):
            command += ["--python-path", str(path)]
        command += ["--output", str(partial), "mz_sink_app"]
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        if done.returncode != 0:
            partial.unlink(missing_ok=True)
            # The tool tells everything as a failed assertion, with a traceback of its own before it.
            reason = done.stderr.rpartition("AssertionError: ")[2]
            reason = reason.partition("\n\nCaused by:")[0].strip()
            raise Refusal(
                dependencies.explain(reason) or f"the component cannot be built:\n{reason}"
            )
    for warning in dependencies.warnings():
        _warn(warning)
    # An interrupted build must not leave an incomplete component.
    partial.replace(out)


if __name__ == "__main__":
    main()
