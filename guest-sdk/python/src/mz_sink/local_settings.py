"""Finds code that depends on the machine's locale or time zone.

A sink always has the C locale and UTC, so such code gives other results there than in unit tests.
"""

import ast
import warnings
from collections.abc import Iterator

_LOCALE = "`locale` has only the C locale in a sink, whichever is set; use the package `babel`"
_UTC = "uses the local time zone, which is always UTC in a sink; use `zoneinfo.ZoneInfo`"

_ZONE_ARGUMENTS = {"astimezone": 1, "fromtimestamp": 2, "datetime.now": 1}
"""Functions that use local time unless they get this many arguments."""
_ALWAYS_LOCAL = ("localtime", "mktime", "tzset", "tzlocal", "date.today", "datetime.today")


def warnings_for(name: str, source: bytes) -> Iterator[str]:
    """The warnings for one file of the project."""
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    # The sink cannot import such a file either.
    except (SyntaxError, ValueError):
        return
    for node in ast.walk(tree):
        match node:
            case ast.Import(names) if any(alias.name == "locale" for alias in names):
                yield f"{name}:{node.lineno}: {_LOCALE}"
            case ast.ImportFrom(module="locale", level=0):
                yield f"{name}:{node.lineno}: {_LOCALE}"
            case ast.Call() if function := _local_time_function(node):
                yield f"{name}:{node.lineno}: `{function}` {_UTC}"


def _local_time_function(call: ast.Call) -> str | None:
    called, count = f".{ast.unparse(call.func)}", len(call.args) + len(call.keywords)
    without_zone = (name for name, needed in _ZONE_ARGUMENTS.items() if count < needed)
    local = (*_ALWAYS_LOCAL, *without_zone)
    return next((name for name in local if called.endswith(f".{name}")), None)
