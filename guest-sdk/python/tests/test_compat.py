"""The replacements for what Python for WebAssembly lacks. `languages/libraries.rs` runs them there."""

import builtins
import gzip
import io
import os
import sys
import tokenize
import unittest
import zipfile
from pathlib import Path
from typing import Any
from unittest import mock

from mz_sink.compat import files, missing, threads


class FilesTest(unittest.TestCase):
    def setUp(self) -> None:
        data = io.BytesIO()
        with zipfile.ZipFile(data, "w") as archive:
            archive.writestr("a/text.txt", "é\n")
            archive.writestr("a/data/model.gz", gzip.compress(b"{}"))
        for module in (builtins, io, os, tokenize):
            self.addCleanup(vars(module).update, dict(vars(module)))
        self.addCleanup(files.mount, None)
        files.install()
        files.mount(files.Archive(data.getvalue()))

    def test_bundled_files_can_be_listed_and_read(self) -> None:
        self.assertEqual(Path("/3/a/data/../text.txt").read_text("utf-8"), "é\n")
        with gzip.open("/1/a/data/model.gz") as file:
            self.assertEqual(file.read(), b"{}")
        expected = [("/3/a", ["data"], ["text.txt"]), ("/3/a/data", [], ["model.gz"])]
        self.assertEqual(list(os.walk("/3/a")), expected)
        self.assertEqual(os.path.getsize("/3/a/text.txt"), 3)

    def test_errors_are_those_of_a_read_only_file_system(self) -> None:
        self.assertRaises(FileNotFoundError, open, "/3/a/other")
        self.assertRaises(IsADirectoryError, open, "/3/a")
        self.assertRaises(NotADirectoryError, os.listdir, "/3/a/text.txt")
        self.assertRaisesRegex(OSError, "Read-only", open, "/3/a/text.txt", "w")
        self.assertFalse(os.access("/3/a/text.txt", os.W_OK))

    def test_other_paths_are_not_redirected(self) -> None:
        self.assertTrue(os.path.isfile(__file__))
        self.assertFalse(os.path.exists("/30a/a"))


class MissingModulesTest(unittest.TestCase):
    def load(self, module: str, source: str) -> dict[str, Any]:
        namespace: dict[str, Any] = {"__name__": module}
        with (
            mock.patch.dict(sys.modules, mmap=None, ctypes=None, other=None),
            mock.patch.object(builtins, "__import__", builtins.__import__),
        ):
            missing.install(["own"])
            exec(source, namespace)  # noqa: S102
        return namespace

    def test_a_library_can_import_a_missing_module_but_not_use_it(self) -> None:
        loaded = self.load("library", "import ctypes\nfrom mmap import mmap\nkind = mmap | None")
        self.assertNotIsInstance(b"", loaded["mmap"])
        self.assertRaisesRegex(ModuleNotFoundError, "'mmap'", loaded["mmap"], -1, 1)
        self.assertRaisesRegex(ModuleNotFoundError, "'ctypes'", lambda: loaded["ctypes"].cdll.c)

    def test_a_library_with_a_fallback_takes_it(self) -> None:
        for statement in ("import mmap", "exec('import mmap')"):
            source = f"try:\n    {statement}\nexcept ImportError:\n    mmap = None"
            self.assertIsNone(self.load("library", source)["mmap"])

    def test_other_imports_still_fail(self) -> None:
        self.assertRaises(ModuleNotFoundError, self.load, "own.part", "import mmap")
        self.assertRaises(ModuleNotFoundError, self.load, "library", "import other")


class ThreadPoolTest(unittest.TestCase):
    def test_tasks_run_at_once_and_errors_are_raised_with_the_results(self) -> None:
        done: list[int] = []
        with threads.ThreadPool() as pool:
            pool.imap(done.append, [1, 2])
            failed = pool.apply_async(int, ["x"])
        self.assertEqual(done, [1, 2])
        self.assertRaises(ValueError, failed.get)
