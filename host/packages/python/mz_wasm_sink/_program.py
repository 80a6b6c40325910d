"""Locates the bundled program."""

import os
from importlib.metadata import distributions
from pathlib import Path

NAME = "mz-wasm-sink"


def find_program() -> Path:
    """Returns the path in MZ_WASM_SINK_PROGRAM, or else that of the bundled program.

    PATH is not searched, because it may have another version. Raises FileNotFoundError if the
    program is not installed.
    """
    if override := os.environ.get("MZ_WASM_SINK_PROGRAM"):
        return Path(override)
    site = Path(__file__).parents[1]
    # `pip install --target` moves scripts here after it has recorded their paths.
    candidates = [site / "bin" / NAME]
    for distribution in distributions(name=NAME, path=[str(site)]):
        candidates += [site / file for file in distribution.files or [] if file.name == NAME]
    for candidate in candidates:
        if candidate.is_file():
            return candidate.resolve()
    raise FileNotFoundError("it is missing; reinstall the wheel, or set MZ_WASM_SINK_PROGRAM")
