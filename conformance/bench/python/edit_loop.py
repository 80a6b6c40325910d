"""Measures what a new project and an edit cost until the first result of `test`, a new instance, and `serve`.

The peer is another build of the program, with the SDK that it embeds, in the same run.
"""

import argparse
import contextlib
import json
import os
import resource
import shutil
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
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
    "typescript": "Object.assign(globalThis, { edit_N: true });",
    "javascript": "Object.assign(globalThis, { edit_N: true });",
    "python": "edit_N = True",
    "rust": '#[unsafe(no_mangle)] extern "C" fn edit_N() {}',
    "c": '__attribute__((export_name("edit_N"))) void edit_N(void) {}',
    "go": "var edit_N = map[int]int{}; func init() { edit_N[1] = 1 }",
}
AWS_FOR_JAVASCRIPT = (
    "npm install @aws-sdk/client-s3@3.1194.0",
    "import { PutObjectCommand, S3Client } from '@aws-sdk/client-s3'; Object.assign(globalThis, { PutObjectCommand, S3Client });",
)
CLIENTS = {
    "typescript": AWS_FOR_JAVASCRIPT,
    "javascript": AWS_FOR_JAVASCRIPT,
    "python": (
        ".venv/bin/pip install boto3==1.45.8",
        "import boto3\ndef client():\n    return boto3.client('s3', 'eu-west-1')",
    ),
}
"""For each scripting language, the command that installs a large client, and the code that uses it."""
SINKS = 20
FIRST_RESULT = ("--only", "snapshot")
LIMITS = (
    '[limits]\ncpu_timeout = "290s"\nidle_timeout = "290s"\ncall_timeout = "290s"\n'
)
"""The default limits of `test` are too short for a busy machine."""


def run(folder: Path, *command: str, **variables: str) -> str:
    done = subprocess.run(
        command,
        cwd=folder,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Project:
    """A starter that has been built and tested once, with an empty cache."""

    def __init__(
        self, program: str, language: str, parent: Path, *, has_client: bool
    ) -> None:
        self.program, self.language, self.folder = program, language, parent / "my-sink"
        self.component = self.folder / "my-sink.wasm"
        self._edits = 0
        for line in run(
            parent, program, "new", self.folder.name, "--lang", language
        ).splitlines():
            if " install" in line:
                run(self.folder, "sh", "-c", line)
        self.append("mz-wasm-sink.toml", LIMITS)
        if has_client:
            install, code = CLIENTS[language]
            run(self.folder, "sh", "-c", install)
            self.append(SOURCES[language], code)
            # The client's types need Node's, and older starters check the types of libraries.
            if (path := self.folder / "tsconfig.json").exists():
                settings = json.loads(path.read_text())
                settings["compilerOptions"]["skipLibCheck"] = True
                path.write_text(json.dumps(settings))
        self.first_cost = self.cost("test", *FIRST_RESULT)

    def append(self, file: str, text: str) -> None:
        with (self.folder / file).open("a") as source:
            print(text, file=source)

    def cost(self, *arguments: str) -> float:
        """The CPU-seconds of a command."""
        before = cpu_seconds()
        cache = str(self.folder.with_name("cache"))
        run(self.folder, self.program, *arguments, XDG_CACHE_HOME=cache)
        return cpu_seconds() - before

    def edit(self, *arguments: str) -> float:
        """Changes one line, and returns the cost of a command that builds the sink."""
        before = self.component.read_bytes()
        self._edits += 1
        self.append(
            SOURCES[self.language], EDIT[self.language].replace("_N", f"_{self._edits}")
        )
        cost = self.cost(*arguments)
        if self.component.read_bytes() == before:
            raise SystemExit(
                f"the edit has not changed the component in {self.language}"
            )
        return cost

    def instance(self) -> float:
        """The CPU-seconds to load the compiled component, and to ask one instance to describe itself."""
        return statistics.median(self.cost("inspect") for _ in range(5))


@contextlib.contextmanager
def server(*command: str | Path) -> Iterator[str]:
    """Starts a server, and yields its URL."""
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            lines = (
                line for line in process.stdout or () if line.startswith("listening on")
            )
            yield next(lines).split()[2]
        finally:
            process.kill()


def serve(program: str, components: list[Path]) -> float:
    """The seconds from the start of `serve`, with an empty cache, until every sink has delivered."""
    with (
        tempfile.TemporaryDirectory() as name,
        server(
            Path(program).with_name("materialize-sim"), "--bench", "10"
        ) as materialize,
        server(program, "emulate", "kv", "--listen", "127.0.0.1:0") as target,
    ):
        folder = Path(name)
        (folder / "tenants").mkdir()
        (folder / "serve.toml").write_text(f'state_dir = "{folder}/state"')
        for number, component in enumerate(components):
            (folder / f"tenants/t{number}.toml").write_text(
                f'objects = ["materialize.public.*"]\nmaterialize.url = "{materialize}"\n'
                f'grants.http = ["{target}"]'
            )
            (sinks := folder / f"sinks/t{number}").mkdir(parents=True)
            shutil.copy(component, sinks / "sink.wasm")
            (sinks / "sink.toml").write_text(
                f'version = 2\nsink.url = "{target}/stores/s{number}"\n'
                'source = { object = "materialize.public.bench", key = ["id"], typed_values = true }'
            )
        command = [program, "serve", "--config-dir", name, "--listen", "127.0.0.1:0"]
        started = time.monotonic()
        with subprocess.Popen(
            command, env=dict(os.environ, RUST_LOG="error")
        ) as process:
            try:
                for number in range(len(components)):
                    while not has_rows(f"{target}/stores/s{number}"):
                        if (
                            process.poll() is not None
                            or time.monotonic() - started > 900
                        ):
                            raise SystemExit(f"sink {number} has not delivered")
                        time.sleep(0.1)
                return time.monotonic() - started
            finally:
                process.kill()


def has_rows(store: str) -> bool:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with (
        contextlib.suppress(OSError),
        opener.open(f"{store}?prefix=bench/&limit=1") as response,
    ):
        return bool(json.load(response)["items"])
    return False


def compared(costs: list[float]) -> str:
    return f"{costs[0]:.1f} CPU-s" + "".join(
        f", against {peer:.1f} (ratio {costs[0] / peer:.2f})" for peer in costs[1:]
    )


def measure(
    programs: list[str], language: str, *, has_client: bool, is_quick: bool
) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as name:
        projects = []
        for number, program in enumerate(programs):
            (parent := Path(name, str(number))).mkdir()
            projects.append(Project(program, language, parent, has_client=has_client))
        yield f"new project to first result: {compared([each.first_cost for each in projects])}"
        rounds = [
            [project.edit("test", *FIRST_RESULT) for project in projects]
            for _ in range(5)
        ]
        edits = [statistics.median(costs) for costs in zip(*rounds, strict=True)]
        yield f"edit to first result: {compared(edits)}"
        if is_quick:
            return
        instances = [project.instance() for project in projects]
        yield f"a process with one new instance: {instances[0]:.2f} CPU-s" + "".join(
            f", against {peer:.2f} ({instances[0] - peer:+.2f})"
            for peer in instances[1:]
        )
        if language in CLIENTS and not has_client:
            components = [Path(name, f"{number}.wasm") for number in range(SINKS)]
            for component in components:
                projects[0].edit("build")
                shutil.copy(projects[0].component, component)
            one, many = (
                serve(programs[0], components[:1]),
                serve(programs[0], components),
            )
            yield f"serve: {many:.1f} s for {SINKS} sinks, {one:.1f} s for one (ratio {many / one:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument(
        "--against", type=os.path.abspath, help="another build of the program"
    )
    parser.add_argument("--lang", action="append", choices=SOURCES, help="default: all")
    parser.add_argument(
        "--quick", action="store_true", help="only the starter's first result and edits"
    )
    arguments = parser.parse_args()
    # `inspect` reads the whole configuration, but does not connect.
    os.environ["MATERIALIZE_URL"] = "postgres://unused@localhost/unused"
    programs = [
        program for program in (arguments.program, arguments.against) if program
    ]
    for language in arguments.lang or SOURCES:
        for has_client in (False, True)[
            : 1 + (language in CLIENTS and not arguments.quick)
        ]:
            for line in measure(
                programs, language, has_client=has_client, is_quick=arguments.quick
            ):
                print(
                    f"{language}{' with the AWS client' * has_client}, {line}",
                    flush=True,
                )


if __name__ == "__main__":
    main()
