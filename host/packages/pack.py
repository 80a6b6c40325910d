"""Packs a built mz-wasm-sink into a wheel and an npm package for this machine's platform.

Both install the executable itself as the command, so no launcher has to forward signals or exit
codes. Prints the names of the two files.
"""

import argparse
import base64
import hashlib
import io
import json
import os
import platform
import re
import stat
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

NAME = "mz-wasm-sink"
MODULE = "mz_wasm_sink"
SOURCES = Path(__file__).resolve().parent
README = SOURCES / "README.md"
LICENSE = SOURCES.parents[1] / "LICENSE"
MANIFEST = json.loads((SOURCES / "npm/package.json").read_bytes())

NODE_ARCHITECTURES = {"x86_64": "x64", "aarch64": "arm64", "arm64": "arm64"}
# A manylinux wheel can rely on these being installed.
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux[\w-]*)\.so\.\d")
# The modification time that `npm pack` gives every file, for reproducible packages.
NPM_MTIME = 499162500


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, env={**os.environ, "LC_ALL": "C"})


def linux_tag(headers: str, machine: str) -> str:
    """Returns the tag of the oldest glibc that can load a program, from `readelf`'s output."""
    libraries = re.findall(r"Shared library: \[(.+)\]", headers)
    versions = [int(minor) for minor in re.findall(r"Name: GLIBC_2\.(\d+)", headers)]
    if not versions or not all(map(SYSTEM_LIBRARY.fullmatch, libraries)):
        sys.exit(f"the program must link to glibc and libgcc only, but links to {libraries}")
    if "GLIBC_ABI_DT_RELR" in headers:
        versions.append(36)
    return f"manylinux_2_{max(versions)}_{machine}"


def macos_tag(headers: str, machine: str) -> str:
    """Returns the tag of the oldest macOS that can load a program, from `otool`'s output."""
    version = re.search(r"minos (\d+)\.(\d+)", headers)
    if not version:
        sys.exit("the program names no minimum macOS; build it with MACOSX_DEPLOYMENT_TARGET=11.0")
    # Installers know only the major versions since macOS 11, so round up.
    return f"macosx_{int(version[1]) + (version[2] != '0')}_0_{machine}"


def platform_tag(program: Path) -> str:
    if sys.platform == "darwin":
        return macos_tag(output("otool", "-l", program), platform.machine())
    return linux_tag(output("readelf", "--dynamic", "--version-info", program), platform.machine())


def read_files(folder: Path, patterns: list[str]) -> dict[str, bytes]:
    paths = sorted(path for pattern in patterns for path in folder.glob(pattern))
    return {str(path.relative_to(folder)): path.read_bytes() for path in paths}


def file_mode(path: str) -> int:
    return 0o755 if path.endswith(f"/{NAME}") else 0o644


def record_line(path: str, contents: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(contents).digest()).rstrip(b"=")
    return f"{path},sha256={digest.decode()},{len(contents)}\n"


def wheel(program: Path, version: str, out: Path, compression: int) -> str:
    stem, tag = f"{MODULE}-{version}", f"py3-none-{platform_tag(program)}"
    info = f"{stem}.dist-info"
    files = read_files(SOURCES / "python", [f"{MODULE}/*.py", f"{MODULE}/py.typed"])
    files[f"{stem}.data/scripts/{NAME}"] = program.read_bytes()
    files[f"{info}/licenses/LICENSE"] = LICENSE.read_bytes()
    files[f"{info}/METADATA"] = (
        "Metadata-Version: 2.4\n"
        f"Name: {NAME}\n"
        f"Version: {version}\n"
        f"Summary: {MANIFEST['description']}\n"
        f"License-Expression: {MANIFEST['license']}\n"
        "License-File: LICENSE\n"
        "Requires-Python: >=3.11\n"
        "Description-Content-Type: text/markdown\n\n"
    ).encode() + README.read_bytes()
    files[f"{info}/WHEEL"] = (
        f"Wheel-Version: 1.0\nGenerator: {NAME}\nRoot-Is-Purelib: false\nTag: {tag}\n"
    ).encode()
    record = "".join(record_line(path, contents) for path, contents in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    name = f"{stem}-{tag}.whl"
    with zipfile.ZipFile(out / name, "w") as archive:
        for path, contents in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | file_mode(path)) << 16
            archive.writestr(entry, contents, zipfile.ZIP_DEFLATED, compression)
    return name


def npm_package(program: Path, version: str, out: Path, compression: int) -> str:
    cpu = NODE_ARCHITECTURES[platform.machine()]
    manifest = {**MANIFEST, "version": version, "os": [sys.platform], "cpu": [cpu]}
    if sys.platform == "linux":
        manifest["libc"] = ["glibc"]
    files = read_files(SOURCES / "npm", ["*.js", "*.d.ts"])
    files["package.json"] = json.dumps(manifest, indent=2).encode()
    files["README.md"] = README.read_bytes()
    files["LICENSE"] = LICENSE.read_bytes()
    files[MANIFEST["bin"][NAME]] = program.read_bytes()

    name = f"{NAME}-{version}-{sys.platform}-{cpu}.tgz"
    with tarfile.open(out / name, "w:gz", compresslevel=compression) as archive:
        for path, contents in files.items():
            entry = tarfile.TarInfo(f"package/{path}")
            entry.size, entry.mode, entry.mtime = len(contents), file_mode(path), NPM_MTIME
            archive.addfile(entry, io.BytesIO(contents))
    return name


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("out", type=Path, help="the folder for the packages")
    parser.add_argument("--compression", type=int, choices=range(10), default=6)
    arguments = parser.parse_args()
    if sys.platform not in ("linux", "darwin") or platform.machine() not in NODE_ARCHITECTURES:
        sys.exit(f"there are no packages for {sys.platform} on {platform.machine()}")
    program = arguments.program.resolve()
    version = output(program, "--version").split()[1]
    arguments.out.mkdir(parents=True, exist_ok=True)
    for pack in (wheel, npm_package):
        print(pack(program, version, arguments.out, arguments.compression))


if __name__ == "__main__":
    main()
