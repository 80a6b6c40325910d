"""The WIT world of a component: derived from the sink, or read from the project's `wit/world.wit`."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from mz_sink import host
from mz_sink.calls import OPTIONAL_EXPORTS, Calls

CONTRACTS = ("0.1.0", "0.1.1", "0.1.2", "0.1.3")
"""The versions of the contract that a world may import. It may mix them."""
CONTRACT = CONTRACTS[-1]
"""The version that a world must export."""
ADDED_IN = {"redis": "0.1.1"}
"""The first version of each interface that the oldest one does not have."""
LATEST_WIT = Path(__file__).with_name("wit")
SCRIPT_PACKAGE = b"""package materialize:script@0.1.0;

interface source {
    read: func() -> list<u8>;
    fail: func(reason: string);
}
"""
"""The package with which an engine gets its script from the host."""


class Refusal(Exception):
    """An error that the author of a sink can fix."""


@dataclass(frozen=True)
class World:
    name: str
    capabilities: tuple[str, ...]
    exports: tuple[str, ...]
    """The optional interfaces that it exports."""

    @classmethod
    def derive(cls, calls: Calls, used: Collection[str]) -> World:
        """Imports the capabilities in `used`, and exports what the sink has methods for."""
        capabilities = tuple(name for name in host.CAPABILITIES if name in used)
        exports = tuple(name for name in OPTIONAL_EXPORTS if not calls.missing(name))
        return cls("sink", capabilities, exports)

    @classmethod
    def parse(cls, text: str) -> World:
        code = re.sub(r"//.*", "", text)
        world = re.search(r"\bworld\s+([\w-]+)", code)
        if not world:
            raise Refusal("wit/world.wit defines no world")
        if re.search(r"\binclude\b", code):
            raise Refusal(
                "wit/world.wit includes another world: name each import, so that operators see "
                "what the sink asks for"
            )
        for version in re.findall(r"materialize:sink/[\w-]+@([\w.+-]+)", code):
            if version not in CONTRACTS:
                raise Refusal(
                    f"wit/world.wit names version {version} of the contract, but this SDK is for "
                    f"{', '.join(CONTRACTS)}: change the version, or use the SDK for {version}"
                )
        imports = re.findall(r"\bimport\s+materialize:sink/([\w-]+)", code)
        exports = dict(re.findall(r"\bexport\s+materialize:sink/([\w-]+)@([\w.+-]+)", code))
        for name, version in exports.items():
            if version != CONTRACT:
                raise Refusal(
                    f"wit/world.wit exports {name}@{version}, but this SDK implements {CONTRACT}: "
                    f"delete the folder wit, or change the version of every export to {CONTRACT}"
                )
        capabilities = tuple(name for name in host.CAPABILITIES if name in imports)
        optional = tuple(name for name in OPTIONAL_EXPORTS if name in exports)
        return cls(world[1], capabilities, optional)

    def files(self, own: Path | None, *, has_script: bool) -> dict[str, bytes]:
        """The WIT package of the component: the project's folder `own`, or else the derived world."""
        if own:
            files = _wit_files(own, "")
        else:
            items = [f"import materialize:sink/{name}" for name in self.capabilities]
            items += [f"export materialize:sink/{name}" for name in ("sink", *self.exports)]
            body = "".join(f"    {item}@{CONTRACT};\n" for item in items)
            files = _wit_files(LATEST_WIT, "deps/materialize-sink/")
            files["world.wit"] = f"package local:sink;\nworld {self.name} {{\n{body}}}\n".encode()
        if has_script:
            start = rb"(?m)^(?:(?!//).)*?\bworld\s+[\w-]+\s*\{"
            with_script = rb"\g<0> import materialize:script/source@0.1.0;"
            files["world.wit"] = re.sub(start, with_script, files["world.wit"], count=1)
            files["deps/materialize-script/source.wit"] = SCRIPT_PACKAGE
        return files

    def write(self, folder: Path) -> None:
        """Writes a derived world as a WIT package, with the contract as its dependency."""
        for name, text in self.files(None, has_script=False).items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(text)


def _wit_files(folder: Path, prefix: str) -> dict[str, bytes]:
    files: dict[str, bytes] = {}
    for path in folder.iterdir():
        if path.is_dir():
            files |= _wit_files(path, f"{prefix}{path.name}/")
        elif path.suffix in (".wit", ".wasm"):
            files[prefix + path.name] = path.read_bytes()
    return files


def import_line(capability: str) -> str:
    """What a project's own world needs for a capability."""
    return f"import materialize:sink/{capability}@{ADDED_IN.get(capability, CONTRACTS[0])};"
