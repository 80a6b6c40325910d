"""Builds projects in processes of their own, with a compiler that only counts its engines."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import mz_sink

BUILD = """
import os, site, sys
from mz_sink import build, engine
packages = os.path.abspath("../site")
sys.path.append(packages)
site.getsitepackages = lambda: [packages]
def compile_engine(self, *python_path):
    if "acme.picky" in self.app and not python_path:
        raise engine.BuildError("acme.picky needs the sink")
    return os.urandom(16)
engine.Engine.build = compile_engine
build.main()
"""
SINK = """
import mz_sink
class Sink(mz_sink.KeyedSink):
    name = "sink"
    def put(self, rows): pass
    def delete(self, keys): pass
    def clear(self, view): pass
"""
LIBRARY = {
    "acme/__init__.py": "import acme.errors",
    "acme/errors.py": "class Error(Exception): pass",
    "acme/extras.py": "",
    "acme/picky.py": "",
    "acme-1.dist-info/METADATA": "Name: acme\nVersion: 1\n",
}


class BuildTest(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()

    def project(self, name, top_level):
        """A project with its own installation of the library."""
        files = LIBRARY | {"acme-1.dist-info/INSTALLER": name}
        record = "".join(f"{file},,\n" for file in files) + f"../../bin/acme,sha256={name},1\n"
        files["acme-1.dist-info/RECORD"] = record + "acme-1.dist-info/RECORD,,\n"
        files = {f"site/{file}": text for file, text in files.items()}
        files["project/pyproject.toml"] = '[tool.mz-sink]\nsink = "sink:Sink"'
        files["project/sink.py"] = top_level + SINK
        for file, text in files.items():
            (self.root / name / file).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name / file).write_text(text)
        return self.root / name / "project"

    def build(self, project):
        sdk = Path(mz_sink.__file__).parents[1]
        environment = dict(os.environ, XDG_CACHE_HOME=str(self.root), PYTHONPATH=str(sdk))
        command = [sys.executable, "-P", "-c", BUILD]
        return subprocess.run(
            command, cwd=project, env=environment, capture_output=True, text=True, check=False
        )

    def needs_engine(self, project):
        done = self.build(project)
        self.assertEqual(done.returncode, 0, done.stderr)
        return "building the Python engine" in done.stdout

    def test_projects_share_an_engine_exactly_if_it_has_the_same_modules(self):
        self.assertTrue(self.needs_engine(self.project("a", "import acme")))
        other = self.project("b", "import acme\nfrom acme.errors import Error")
        self.assertFalse(self.needs_engine(other))
        (other / "../site/acme/errors.py").write_text("class Error(OSError): pass")
        self.assertTrue(self.needs_engine(other))
        self.assertTrue(self.needs_engine(self.project("c", "import acme.extras")))

    def test_an_engine_with_the_sink_is_built_again_only_if_an_input_changes(self):
        project = self.project("a", "open(__file__[:-7] + '.env').read()")
        (project / ".env").write_text("")
        self.assertTrue(self.needs_engine(project))
        component = (project / "Sink.wasm").read_bytes()
        for file in ("mz-wasm-sink.toml", "sink.checkpoint"):
            (project / file).write_text("changed")
        self.assertFalse(self.needs_engine(project))
        self.assertEqual((project / "Sink.wasm").read_bytes(), component)
        for file in (".env", "data.json"):
            (project / file).write_text("changed")
            self.assertTrue(self.needs_engine(project), file)
        self.assertFalse((self.root / "mz-wasm-sink").exists())

    def test_a_shared_engine_that_has_failed_is_tried_again_only_after_an_edit(self):
        project = self.project("a", "import acme.picky")
        self.assertIn("does not load on its own", self.build(project).stderr)
        self.assertFalse(self.needs_engine(project))
        (project / "sink.py").write_text("import acme" + SINK)
        self.assertIn("for these libraries", self.build(project).stdout)

    def test_a_relative_path_fails_the_build_and_keeps_the_component(self):
        project = self.project("a", "open('relative').read()")
        for file in ("relative", "Sink.wasm"):
            (project / file).write_text("as before")
        done = self.build(project)
        self.assertRegex(done.stderr, "sink.py:1: FileNotFoundError.*no working directory")
        self.assertEqual((project / "Sink.wasm").read_text(), "as before")
