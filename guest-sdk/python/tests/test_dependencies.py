import io
import sys
import tempfile
import unittest
import zipfile
from contextlib import redirect_stderr
from pathlib import Path
from unittest import mock

from mz_sink import build
from mz_sink.dependencies import Dependencies
from mz_sink.world import World

WORLD = "world sink { export materialize:sink/sink@0.1.3; %s }"
SINK = """\
from mz_sink import KeyedSink
class Sink(KeyedSink):
    name = "a"
    put = delete = print
"""


class DependenciesTest(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(setattr, sys, "path", sys.path)
        sys.path = [str(self.root / "site"), *sys.path]

    def write(self, folder: str, files: dict[str, str]) -> None:
        for name, text in files.items():
            path = self.root / folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)

    def install(self, name: str, files: dict[str, str], *requirements: str) -> None:
        info = f"{name.replace('-', '_')}-1.dist-info"
        lines = [f"Name: {name}", "Version: 1", *(f"Requires-Dist: {r}" for r in requirements)]
        files = files | {f"{info}/METADATA": "\n".join(lines)}
        self.write("site", files | {f"{info}/RECORD": "\n".join(f"{file},," for file in files)})

    def found(self, source: str) -> Dependencies:
        self.write("project", {"sink.py": source})
        return Dependencies(self.root / "project", ["sink"])

    def test_the_archive_has_what_the_sink_can_import_and_nothing_else(self) -> None:
        self.install("a-lib", {"a/__init__.py": "", "a/data.json": ""}, "b>=1", "c; extra == 'x'")
        self.install("b", {"b.py": ""})
        self.install("c", {"c.py": ""})
        own = {"own/__init__.py": "import a", "own/.env": "", "unused.py": "", "json/key.pem": ""}
        self.write("project", own)
        self.found("import json\ndef later():\n    import own").write(self.root / "bundle.zip")
        with zipfile.ZipFile(self.root / "bundle.zip") as archive:
            names = [name for name in archive.namelist() if ".dist-info" not in name]
        self.assertEqual(
            names, ["a/__init__.py", "a/data.json", "b.py", "own/__init__.py", "sink.py"]
        )

    def archived(self, source: str) -> list[str]:
        self.found(source).write(self.root / "bundle.zip")
        with zipfile.ZipFile(self.root / "bundle.zip") as archive:
            return [name for name in archive.namelist() if ".dist-info" not in name]

    def test_an_optional_dependency_is_bundled_if_it_is_imported_and_pure(self) -> None:
        extras = [f"{name}; extra == 'x'" for name in "bcd"]
        self.install(
            "a", {"a.py": "def f():\n    try: import b as x, c\n    finally: pass"}, *extras
        )
        self.install("b", {"b.py": ""})
        self.install("c", {"c.py": "", "_c.so": ""})
        self.install("d", {"d.py": ""})
        self.assertEqual(self.archived("import a"), ["a.py", "b.py", "sink.py"])
        traceback = "cannot import name 'x' from '_c'\nTraceback (\nFile \"/3/a.py\"\nImportError"
        reason = self.found("import a").explain(traceback) or ""
        self.assertIn("the package `c`, which `a` imports, needs native code", reason)

    def test_only_the_models_of_named_aws_services_are_bundled(self) -> None:
        models = ["botocore/data/s3/1/service.json", "botocore/data/sqs/1/service.json"]
        self.install("botocore", dict.fromkeys(["botocore/__init__.py", *models], ""))
        self.assertEqual(self.archived("import botocore\nclient('sqs')")[1:-1], models[1:])
        self.assertEqual(self.archived("import botocore\nclient(name)")[1:-1], models)

    def test_only_a_package_that_needs_sockets_gets_a_warning(self) -> None:
        connects = "import socket\nsocket.socket()"
        self.install("driver", {"driver.py": connects})
        self.install("client", {"client.py": f"from urllib import (  # c\n request)\n{connects}"})
        found = self.found("import client\ndef later():\n    import driver")
        loaded = mock.Mock(__file__=str(self.root / "project/sink.py"))
        self.enterContext(mock.patch.dict(sys.modules, sink=loaded))
        self.assertEqual(found.required_imports, ["client", "driver"])
        (warning,) = found.warnings()
        self.assertIn("`driver` opens sockets", warning)

    def test_the_locale_and_local_time_are_reported_with_their_line(self) -> None:
        for source, expected in [
            ("import os, locale", "babel"),
            ("from locale import currency", "babel"),
            ("at.astimezone()", "always UTC"),
            ("datetime.datetime.fromtimestamp(1)", "always UTC"),
            ("time.localtime(1)", "always UTC"),
        ]:
            (warning,) = self.found(source).warnings()
            self.assertRegex(warning, f"py:1: .*{expected}")
        source = "at.astimezone(zone); datetime.now(tz=UTC); clock.now()  # import locale"
        self.assertEqual(list(self.found(source).warnings()), [])

    def test_time_zones_are_bundled_only_for_zoneinfo(self) -> None:
        self.assertTrue(self.found("from zoneinfo import ZoneInfo").has("tzdata"))
        self.assertFalse(self.found("import datetime").has("tzdata"))

    def test_native_code_and_sockets_are_reported_by_package(self) -> None:
        self.install("fast-lib", {"fast/__init__.py": "", "fast/_core.cpython-311-x.so": ""})
        self.install("both", {"both/a.py": "", "both/a.cpython-311-x.so": ""})
        self.install("raw-lib", {"raw.py": "import socket\nsocket.create_connection(address)"})
        found = self.found("import fast, both, raw")
        native, sockets = sorted(found.warnings())
        self.assertIn("the package `fast-lib` has native code (fast._core)", native)
        self.assertIn("the package `raw-lib` opens sockets", sockets)
        for traceback, says in (
            ("No module named 'fast._core'", "`fast-lib` needs native code"),
            ('File "/3/fast/__init__.py"\nImportError: cannot', "`fast-lib` needs native code"),
            ("File \"/3/raw.py\"\nNo module named '_ctypes'", "`raw-lib` needs `ctypes`"),
        ):
            self.assertIn(says, found.explain(traceback) or "")
        self.assertIsNone(found.explain('File "/3/raw.py"\nValueError'))

    def check(self, module: str, source: str, export: str) -> str:
        manifest = f'[tool.mz-sink]\nsink = "{module}:Sink"'
        files = {"pyproject.toml": manifest, "wit/world.wit": WORLD % export}
        self.write(module, files | {f"{module}.py": source})
        self.addCleanup(build.host.needed.update, set(build.host.needed))
        build.host.needed.clear()
        with redirect_stderr(io.StringIO()) as output:
            build.check(build.read_project(self.root / module))
        return output.getvalue()

    def test_the_world_and_the_sink_must_agree_on_optional_exports(self) -> None:
        export = "export materialize:sink/read-back@0.1.3;"
        with self.assertRaisesRegex(build.Refusal, "exports read-back.*no method list"):
            self.check("unlisted", SINK, export)
        with self.assertRaisesRegex(build.Refusal, "read-back@0.1.1.*every export to 0.1.3"):
            self.check("mixed", SINK, export.replace("0.1.3", "0.1.1"))
        self.assertIn(f"add `{export}`", self.check("unexported", f"{SINK}    list = print", ""))
        self.assertEqual(self.check("listed", f"{SINK}    list = print", export), "")

    def test_without_a_world_the_sink_decides_what_is_imported_and_exported(self) -> None:
        manifest = '[tool.mz-sink]\nsink = "derived:Sink"'
        self.write("derived", {"pyproject.toml": manifest, "derived.py": f"{SINK}    list = print"})
        project = build.read_project(self.root / "derived")
        self.assertIsNone(project.world)
        World.derive(build.check(project), {"redis", "http"}).write(self.root / "wit")
        written = World.parse((self.root / "wit/world.wit").read_text())
        self.assertEqual(written, World("sink", ("http", "redis"), ("read-back",)))
        contract = (self.root / "wit/deps/materialize-sink/sink.wit").read_text()
        self.assertIn("package materialize:sink@0.1.3;", contract)
