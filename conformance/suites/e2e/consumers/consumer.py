"""Prints each batch of `subscribe()` for the scenario tests, then waits for a line of input."""

import json
import sys
from base64 import b64encode
from datetime import date, time
from decimal import Decimal

from mz_wasm_sink import SubscribeError, subscribe


def printable(value: object) -> object:
    match value:
        case None | bool() | str():
            return value
        case float() | Decimal():
            return format(Decimal(str(value).removesuffix(".0")), "f")
        case bytes():
            return b64encode(value).decode()
        case date() | time():
            return value.isoformat().replace("+00:00", "Z")
        case list():
            return [printable(item) for item in value]
        case dict():
            return {key: printable(item) for key, item in value.items()}
    return str(value)


def emit(**message: object) -> None:
    print(json.dumps(message), flush=True)


try:
    for batch in subscribe(**json.loads(sys.argv[1]), idle_interval=0.1):
        emit(
            first=batch.first,
            replace=batch.replace,
            frontier=printable(batch.frontier),
            token=batch.token,
            changes=[
                {"view": change.view, "diff": change.diff, "row": printable(change.row)}
                for change in batch.changes
            ],
        )
        if not sys.stdin.readline():
            break
    else:
        emit(end=True)
except SubscribeError as error:
    emit(error=error.code)
