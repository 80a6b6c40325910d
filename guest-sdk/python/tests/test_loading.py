import importlib
import os
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from mz_sink.engine import Engine
from mz_sink.loading import LoadRecord

HERE = "import os, sys; from pathlib import Path; here = Path(__file__).parent\n"
FILES = {"data.json": "{}", "sql/a.sql": "", "secret.toml": "", ".env": "", "lib/extra.py": ""}
FILES |= {"plugins/__init__.py": "", "plugins/a.py": "", "acme_settings.py": ""}


class LoadingTest(unittest.TestCase):
    def load(self, source):
        with tempfile.TemporaryDirectory() as name:
            root = Path(name).resolve()
            files = {f"project/{name}": text for name, text in FILES.items()}
            files |= {
                "project/sink.py": HERE + source,
                "site/library.py": "",
                "editable/mine.py": "",
            }
            files |= {"site/acme/__init__.py": "configure = dict", "site/acme/client.py": ""}
            files |= {"site/acme/reader.py": "import acme_settings"}
            for file, text in files.items():
                (root / file).parent.mkdir(parents=True, exist_ok=True)
                (root / file).write_text(text)
            path = [*(str(root / folder) for folder in ("project", "site", "editable")), *sys.path]
            with (
                mock.patch.dict(os.environ),
                mock.patch.dict(sys.modules),
                mock.patch.object(sys, "path", path),
                mock.patch("site.getsitepackages", lambda: [root / "site"]),
            ):
                record = LoadRecord(root / "project")
                with record.recording():
                    importlib.import_module("sink")
            attached = record.files()
            return sorted(attached), record.libraries(attached), record.obstacle(attached)

    def test_the_files_and_libraries_that_the_sink_loads_are_recorded(self):
        source = """
import library, colorsys
os.environ["A"] = "set after the import"
(here / "data.json").read_text()
[path.read_text() for path in (here.resolve() / "sql").glob("*.sql")]
(here / "absent").exists()
import sysconfig; sysconfig.get_config_vars()
import importlib.metadata; [*importlib.metadata.distributions(name="library")]
if os.environ.get("PATH"):
    (here / "secret.toml").read_text()
"""
        self.assertEqual(
            self.load(source), (["data.json", "sink.py", "sql/a.sql"], ["library"], None)
        )

    def test_what_a_script_cannot_do_is_named(self):
        for source, expected in [
            ("os.environ['A'] = '1'; import library", "variables before it imports library"),
            ("sys.path.append(str(here / 'lib')); import extra", "changes sys.path"),
            ("(here / '.env').read_text()", "the hidden file .env"),
            ("(here / 'secret.toml').exists()", "looks at secret.toml"),
            ("os.listdir(here / 'sql')", "looks at sql"),
            ("(here / 'data.json').write_text('')", "writes data.json"),
            ("os.access(here / 'data.json', os.R_OK)", "looks at data.json"),
            ("import io; io.FileIO(here / 'data.json').close()", "reads data.json without `open`"),
            ("import runpy; runpy.run_path(str(here / 'lib/extra.py'))", "without `open`"),
            ("import pkgutil, plugins; [*pkgutil.iter_modules(plugins.__path__)]", "pkgutil"),
            ("import acme\nacme.region = 'eu'\nimport acme.client", "changes acme.region before"),
            (
                "from acme import configure\nconfigure()\nimport acme.client",
                "calls configure before",
            ),
            ("import acme; acme.region = 'eu'; import acme.client", "changes acme.region before"),
            (
                "import acme\nsetattr(acme, 'region', 'eu')\nimport library",
                "changes a variable of acme",
            ),
            ("import acme.reader", "imports the project's module acme_settings"),
            ("os.environ.setdefault('PATH', os.defpath); import library", "sets environment"),
            ("import mine", "only with `pip install -e`"),
        ]:
            with self.subTest(source):
                self.assertIn(expected, self.load(source)[2] or "")

    def test_an_engine_is_built_again_only_if_an_input_changes_or_its_entry_is_damaged(self):
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.dict(os.environ, XDG_CACHE_HOME=str(root)))
        self.enterContext(mock.patch("importlib.metadata.version", lambda _: "1"))
        builds = iter([b"1", b"2", b"3", b"4"])
        self.enterContext(mock.patch.object(Engine, "build", lambda _: next(builds)))
        library = root / "library.py"
        library.write_text("a")
        engine = Engine("app", "sink", {}, {"library.py": library})
        self.assertEqual([engine.cached({}), engine.cached({"library": library})], [b"1", b"1"])
        (entry,) = (root / "mz-wasm-sink/engines").iterdir()
        entry.write_bytes(entry.read_bytes() + b"damage")
        self.assertEqual(engine.cached({}), b"2")
        library.write_text("b")
        self.assertEqual(engine.cached({}), b"3")
        self.assertEqual(Engine("other", "sink", {}, engine.archive).cached({}), b"4")
