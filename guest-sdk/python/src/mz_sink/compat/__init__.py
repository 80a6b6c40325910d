"""Fills the gaps in Python for WebAssembly that stop ordinary libraries from loading or running."""

from __future__ import annotations

import os
import sys
from collections.abc import Collection

from mz_sink.compat import files, missing, ssl, threads

ENVIRONMENT = {
    # `Path.home` and `getpass.getuser` raise without these.
    "HOME": "/nonexistent",
    "USER": "sink",
    # Otherwise, a client without credentials would ask the instance metadata service for some.
    "AWS_EC2_METADATA_DISABLED": "true",
}


def install(own_modules: Collection[str]) -> None:
    """Called in the component, before any module of the author is loaded."""
    os.environ.update(ENVIRONMENT)
    sys.modules["ssl"] = ssl
    files.install()
    missing.install(own_modules)
    threads.install()
