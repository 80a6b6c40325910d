"""Tests the platform tags of the wheel."""

import runpy
import unittest
from pathlib import Path

PACK = runpy.run_path(str(Path(__file__).resolve().parents[1] / "pack.py"))
GLIBC = "Shared library: [libc.so.6]\nName: GLIBC_2.9\nName: GLIBC_2.34\nName: GLIBC_2.2.5\n"


class PlatformTags(unittest.TestCase):
    def test_linux_needs_the_newest_symbol_version(self):
        self.assertEqual(PACK["linux_tag"](GLIBC, "aarch64"), "manylinux_2_34_aarch64")

    def test_other_libraries_are_refused(self):
        for headers in (GLIBC + "Shared library: [libssl.so.3]", "Shared library: [libc.so]"):
            self.assertRaises(SystemExit, PACK["linux_tag"], headers, "x86_64")

    def test_macos_is_rounded_up_to_a_major_version(self):
        self.assertEqual(PACK["macos_tag"]("minos 11.0", "arm64"), "macosx_11_0_arm64")
        self.assertEqual(PACK["macos_tag"]("minos 13.3", "arm64"), "macosx_14_0_arm64")
