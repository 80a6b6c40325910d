"""Measures the time from a one-line edit of each starter to the first result of `test`.

The peer is the optimising compiler that `run` uses, on the same component in the same run.
"""

import argparse
import os
import resource
import subprocess
import tempfile
import time
from pathlib import Path

SOURCES = {
    "typescript": "src/sink.ts",
    "javascript": "src/sink.js",
    "python": "sink.py",
    "rust": "src/lib.rs",
    "c": "src/sink.c",
    "go": "main.go",
}
EDIT = {
    "typescript": "Object.assign(globalThis, { edited: true });",
    "javascript": "Object.assign(globalThis, { edited: true });",
    "python": "EDITED = True",
    "rust": '#[unsafe(no_mangle)] extern "C" fn edited() {}',
    "c": '__attribute__((export_name("edited"))) void edited(void) {}',
    "go": "var edited = map[int]int{}; func init() { edited[1] = 1 }",
}
FIRST_RESULT = ("--only", "snapshot")
LIMITS = '[limits]\ncpu_timeout = "290s"\nidle_timeout = "290s"\ncall_timeout = "290s"\n'
"""The default limits of `test` are too short for a busy machine."""


def run(folder: Path, *command: str) -> str:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(program: str, language: str, parent: Path, *, whole: bool) -> str:
    project = parent / "my-sink"
    component, config = project / "my-sink.wasm", project / "mz-wasm-sink.toml"
    for line in run(parent, program, "new", project.name, "--lang", language).splitlines():
        if " install" in line:
            run(project, "sh", "-c", line)
    settings = config.read_text() + LIMITS

    def cost(cache: str, *arguments: str) -> float:
        """The CPU-seconds of a command that uses this cache of compiled components."""
        section = f'[component]\ncache_dir = "{parent / cache}"'
        config.write_text(settings.replace("[component]", section))
        before = cpu_seconds()
        run(project, program, *arguments)
        return cpu_seconds() - before

    cost("loop", "test", *FIRST_RESULT)
    unedited = component.read_bytes()
    with (project / SOURCES[language]).open("a") as source:
        print(EDIT[language], file=source)
    started = time.monotonic()
    total = cost("loop", "test", *FIRST_RESULT)
    elapsed = time.monotonic() - started
    if component.read_bytes() == unedited:
        raise SystemExit(f"the edit has not changed the component in {language}")
    load = cost("test", "test", component.name, *FIRST_RESULT)
    optimised = cost("run", "inspect")
    line = (
        f"{language}: edit to first result {elapsed:.1f} s ({total:.1f} CPU-s); "
        f"load and first scenario {load:.1f} CPU-s, optimised load {optimised:.1f} "
        f"(ratio {load / optimised:.2f})"
    )
    if whole:
        # `test` uses optimised code if the cache has it.
        peer = optimised + cost("run", "test", component.name)
        own = cost("whole", "test", component.name)
        line += f"; whole test {own:.1f} CPU-s, optimised {peer:.1f} (ratio {own / peer:.2f})"
    return line


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--lang", action="append", choices=SOURCES, help="default: all")
    parser.add_argument("--whole", action="store_true", help="also compare a whole `test`")
    arguments = parser.parse_args()
    # `inspect` reads the whole configuration, but does not connect.
    os.environ["MATERIALIZE_URL"] = "postgres://unused@localhost/unused"
    for language in arguments.lang or SOURCES:
        with tempfile.TemporaryDirectory() as parent:
            line = measure(arguments.program, language, Path(parent), whole=arguments.whole)
            print(line, flush=True)


if __name__ == "__main__":
    main()
