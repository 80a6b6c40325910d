"""Makes a component of the project in a folder: `python -m mz_sink.build [--out FILE] [FOLDER]`."""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import json
import os
import re
import sys
import tomllib
import traceback
from dataclasses import dataclass
from pathlib import Path

from mz_sink import host
from mz_sink.calls import OPTIONAL_EXPORTS, Calls
from mz_sink.compat import missing
from mz_sink.dependencies import HTTP_CLIENTS, Dependencies
from mz_sink.engine import ARCHIVE, PROJECT_CACHE, BuildError, Engine, attach, zipped
from mz_sink.loading import SDK, LoadRecord, top_modules
from mz_sink.runtime import MANIFEST
from mz_sink.world import CONTRACT, Refusal, World, import_line

APP = """\
import os
from mz_sink import imports, runtime, transports
imports.connect({capabilities!r})
runtime.prepare({own_modules!r})
if "http" in {capabilities!r}:
    transports.install()

from mz_sink.component import lazy_component
{loader}
globals().update(lazy_component(load))
runtime.probe({required_imports!r})
runtime.seal(os.path.join(os.path.dirname(__file__), {archive!r}))
"""
LOAD_SCRIPT = """\
from wit_world.imports import source
runtime.preload({modules!r})
load = lambda: runtime.load_script(source)
"""
LOAD_NOW = """\
calls = runtime.load({module!r}, {name!r})
load = lambda: calls
"""
COMMON_MODULES = ("base64", "csv", "hashlib", "hmac", "logging", "urllib.parse", "uuid")
"""Every engine imports these, because an instance would take long to compile them."""


@dataclass(frozen=True)
class Project:
    folder: Path
    name: str
    module: str
    sink: str
    world: World | None
    """The world in `wit/world.wit`. Without that file, the build derives one."""
    include: tuple[str, ...] = ()
    """Modules to bundle although no import statement names them."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m mz_sink.build", description=__doc__)
    parser.add_argument("--out", "-o", type=Path, help="the output file (default: NAME.wasm)")
    parser.add_argument("folder", type=Path, nargs="?", default=Path())
    arguments = parser.parse_args()
    try:
        project = read_project(arguments.folder.resolve())
        out = (arguments.out or Path(f"{project.name}.wasm")).resolve()
        record = LoadRecord(project.folder)
        componentize(project, check(project, record), out, record)
    except Refusal as refusal:
        sys.exit(f"error: {refusal}")


def read_project(folder: Path) -> Project:
    try:
        manifest = tomllib.loads((folder / "pyproject.toml").read_text())
    except FileNotFoundError:
        raise Refusal(
            f"{folder} has no pyproject.toml: run this in a sink's project directory"
        ) from None
    except tomllib.TOMLDecodeError as error:
        raise Refusal(f"pyproject.toml: {error}") from None
    settings = manifest.get("tool", {}).get("mz-sink", {})
    found = re.fullmatch(r"([\w.]+):(\w+)", settings.get("sink", ""))
    if not found:
        raise Refusal('pyproject.toml must name the sink: [tool.mz-sink] sink = "module:Class"')
    name = manifest.get("project", {}).get("name", found[2])
    include = _names(settings, "include")
    wit = folder / "wit/world.wit"
    world = World.parse(wit.read_text()) if wit.exists() else None
    return Project(folder, name, found[1], found[2], world, include)


def _names(settings: dict[str, object], key: str) -> tuple[str, ...]:
    names = settings.get(key, [])
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise Refusal(f"pyproject.toml: [tool.mz-sink] {key} must be a list of names")
    return tuple(names)


def check(project: Project, record: LoadRecord | None = None) -> Calls:
    """Loads the sink in this process first, because mistakes have clear error texts here."""
    sys.path.insert(0, str(project.folder))
    try:
        with (record or LoadRecord(project.folder)).recording():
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
    if project.world:
        _check_world(project.world, calls)
    return calls


def _check_world(world: World, calls: Calls) -> None:
    for name in sorted(host.needed - set(world.capabilities)):
        raise Refusal(
            f"the sink uses {name}, which its world does not have: add `{import_line(name)}` to "
            "wit/world.wit"
        )
    for name in OPTIONAL_EXPORTS:
        absent = calls.missing(name)
        if absent and name in world.exports:
            raise Refusal(
                f"wit/world.wit exports {name}, but the sink has no method {absent[0]}: add the "
                "method, or remove the export"
            )
        if not absent and name not in world.exports:
            _warn(
                f"the host will not use the sink's {name}: add "
                f"`export materialize:sink/{name}@{CONTRACT};` to wit/world.wit"
            )


def _warn(message: str) -> None:
    print(f"warning: {message}", file=sys.stderr)


def _world(project: Project, calls: Calls, dependencies: Dependencies) -> World:
    uses_http = any(package.uses_http for package in dependencies.packages)
    uses_http |= bool(HTTP_CLIENTS & set(project.include))
    if not project.world:
        # The SDK reports tracebacks through `log`.
        used = {"log", *host.needed, *_sdk_imports(dependencies), *(["http"] if uses_http else [])}
        return World.derive(calls, used)
    if uses_http and "http" not in project.world.capabilities:
        _warn(f"libraries cannot send requests: add `{import_line('http')}` to wit/world.wit")
    return project.world


def _sdk_imports(dependencies: Dependencies) -> list[str]:
    """The capabilities whose modules are imported anywhere, including in functions."""
    return [name for name in host.CAPABILITIES if f"mz_sink.{name}" in dependencies.imports]


def _place(error: BaseException, folder: Path) -> str:
    """The innermost line of the author's own code, if there is one."""
    lines = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    if isinstance(error, SyntaxError):
        lines.append((error.filename or "", error.lineno))
    for name, line in reversed(lines):
        path = Path(name)
        if path.is_relative_to(folder) and not any(map(path.is_relative_to, (sys.prefix, SDK))):
            return f"{path.relative_to(folder)}:{line}: "
    return ""


def _reason(error: BaseException) -> str:
    reason = f"{type(error).__name__}: {error}"
    if isinstance(error, ModuleNotFoundError):
        reason += ": add its package to requirements.txt, and reinstall the requirements"
    if isinstance(error, FileNotFoundError) and not os.path.isabs(str(error.filename or "/")):
        reason += ": a sink has no working directory, so start the path at `Path(__file__).parent`"
    return reason


def componentize(
    project: Project, calls: Calls, out: Path, record: LoadRecord | None = None
) -> None:
    """Without a `record` of how the sink loads, it becomes part of its engine."""
    if importlib.util.find_spec("componentize_py") is None:
        raise Refusal("componentize-py is missing: run `pip install componentize-py==0.25.1`")
    imported = record.imports if record else ()
    dependencies = Dependencies(project.folder, [project.module, *project.include, *imported])
    world = _world(project, calls, dependencies)
    component = record and _with_script(project, world, dependencies, record)
    component = component or _preloaded(project, world, dependencies, record)
    for warning in dependencies.warnings():
        _warn(warning)
    # An interrupted build must not leave an incomplete component.
    partial = out.with_suffix(f".{os.getpid()}.partial")
    partial.write_bytes(component)
    partial.replace(out)


def _with_script(
    project: Project, world: World, dependencies: Dependencies, record: LoadRecord
) -> bytes | None:
    """The component as a cached engine and a script, if the sink can be loaded in each instance."""
    packaged = dependencies.files(dependencies.own)
    files = packaged | record.files()
    # The engine's error names the module that needs one of these.
    if missing.MODULES & dependencies.unconditional_imports:
        return None
    obstacle = record.obstacle(files)
    # A failed attempt takes as long as an engine, so it is not repeated for the same sources.
    if not obstacle and (project.folder / PROJECT_CACHE).exists():
        engine = _engine_with_sink(project, world, dependencies)
        if engine.is_cached_in_project(project.folder, record.modules, record.inputs()):
            obstacle = "did not load on a shared engine"
    if not obstacle:
        if read := sorted(files.keys() - packaged.keys()):
            print(
                f"attaching what the sink reads while it loads: {', '.join(read)}", flush=True
            )
        modules = [*COMMON_MODULES, *(f"mz_sink.{name}" for name in world.capabilities)]
        modules += ["urllib.request"] if "http" in world.capabilities else []
        app = APP.format(
            capabilities=world.capabilities,
            own_modules=[],
            loader=LOAD_SCRIPT.format(modules=[*modules, *record.libraries(files)]),
            required_imports=_imports_to_probe(dependencies, record),
            archive=ARCHIVE,
        )
        wit = world.files(project.world and project.folder / "wit", has_script=True)
        archive = dependencies.files(dependencies.installed.values()) | _sdk_files()
        manifest = {"sink": [project.module, project.sink], "modules": top_modules(files)}
        own = {*files.values()}
        libraries = {name: path for name, path in record.modules.items() if path not in own}
        try:
            engine = Engine(app, world.name, wit, archive).cached(libraries)
            return attach(engine, zipped({**files, MANIFEST: json.dumps(manifest).encode()}))
        except BuildError:
            obstacle = "imports a library that does not load on its own"
    _warn(f"every edit builds the engine again, because the sink's top-level code {obstacle}")
    return None


def _imports_to_probe(dependencies: Dependencies, record: LoadRecord) -> list[str]:
    """The required imports that the engine must try. Naming a module that a library loads anyway,
    such as that of its exceptions, must not lead to another engine."""
    native = {
        module for each in dependencies.packages if each.native_modules for module in each.top_modules
    }
    return [
        name
        for name in dependencies.required_imports
        if name in record.imports or name not in record.modules or name.partition(".")[0] in native
    ]


def _engine_with_sink(project: Project, world: World, dependencies: Dependencies) -> Engine:
    app = APP.format(
        capabilities=world.capabilities,
        own_modules=[package.name for package in dependencies.own],
        loader=LOAD_NOW.format(module=project.module, name=project.sink),
        # A project with its own world builds even if one of these imports fails.
        required_imports=[] if project.world else dependencies.required_imports,
        archive=ARCHIVE,
    )
    wit = world.files(project.world and project.folder / "wit", has_script=False)
    archive = dependencies.files(dependencies.packages) | _sdk_files()
    return Engine(app, world.name, wit, archive)


def _preloaded(
    project: Project, world: World, dependencies: Dependencies, record: LoadRecord | None
) -> bytes:
    """The component as an engine that has loaded the sink."""
    engine = _engine_with_sink(project, world, dependencies)
    try:
        if not record:
            return engine.build(project.folder)
        return engine.cached_in_project(project.folder, record.modules, record.inputs())
    except BuildError as error:
        reason = dependencies.explain(str(error))
        raise Refusal(reason or f"the component cannot be built:\n{error}") from None


def _sdk_files() -> dict[str, Path]:
    return {path.relative_to(SDK.parent).as_posix(): path for path in SDK.rglob("*.py")}


if __name__ == "__main__":
    main()
