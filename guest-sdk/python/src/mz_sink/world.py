"""The WIT world of a component: derived from the sink, or read from the project's `wit/world.wit`."""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from mz_sink import host
from mz_sink.calls import OPTIONAL_EXPORTS, Calls

CONTRACTS = ("0.1.0", "0.1.1", "0.1.2", "0.1.3")
"""The versions of the contract that this SDK is for. A world may mix them."""
ADDED_IN = {"redis": "0.1.1"}
"""The first version of each interface that the oldest one does not have."""
LATEST_WIT = Path(__file__).with_name("wit")


class Refusal(Exception):
    """An error that the author of a sink can fix."""


@dataclass(frozen=True)
class World:
    name: str
    capabilities: tuple[str, ...]
    exports: tuple[str, ...]
    """The optional interfaces that it exports."""
    export_version: str
    """The version of the contract that all its exports have."""

    @classmethod
    def derive(cls, calls: Calls, used: Collection[str]) -> World:
        """Imports the capabilities in `used`, and exports what the sink has methods for."""
        capabilities = tuple(name for name in host.CAPABILITIES if name in used)
        exports = tuple(name for name in OPTIONAL_EXPORTS if not calls.missing(name))
        return cls("sink", capabilities, exports, CONTRACTS[-1])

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
        if len(set(exports.values())) > 1:
            raise Refusal("wit/world.wit exports several versions of the contract: use one for all")
        capabilities = tuple(name for name in host.CAPABILITIES if name in imports)
        optional = tuple(name for name in OPTIONAL_EXPORTS if name in exports)
        return cls(world[1], capabilities, optional, exports.get("sink", CONTRACTS[0]))

    def write(self, folder: Path) -> None:
        """Writes a derived world as a WIT package, with the contract as its dependency."""
        shutil.copytree(LATEST_WIT, folder / "deps/materialize-sink")
        items = [f"import materialize:sink/{name}" for name in self.capabilities]
        items += [f"export materialize:sink/{name}" for name in ("sink", *self.exports)]
        body = "".join(f"    {item}@{self.export_version};\n" for item in items)
        (folder / "world.wit").write_text(f"package local:sink;\nworld {self.name} {{\n{body}}}\n")


def import_line(capability: str) -> str:
    """What a project's own world needs for a capability."""
    return f"import materialize:sink/{capability}@{ADDED_IN.get(capability, CONTRACTS[0])};"
