"""Reads a snapshot and prints its cost: `subscribe.py subscribe|psycopg VIEW ROWS [KEY]`."""

import json
import os
import resource
import sys
import time

import psycopg
from mz_wasm_sink import subscribe


def with_subscribe(view: str, expected: int) -> int:
    rows = 0
    for batch in subscribe(view, key=sys.argv[4:]):
        for change in batch.changes:
            rows += change.diff
        if rows >= expected:
            break
    return rows


def with_psycopg(view: str, expected: int) -> int:
    rows = 0
    with psycopg.connect(os.environ["MATERIALIZE_URL"], autocommit=True) as connection:
        cursor = psycopg.ClientCursor(connection)
        cursor.execute("BEGIN")
        cursor.execute(f"DECLARE c CURSOR FOR SUBSCRIBE {view} WITH (PROGRESS)")
        while rows < expected:
            # The columns start with mz_timestamp, mz_progressed and mz_diff.
            for row in cursor.execute("FETCH 10000 c").fetchall():
                if not row[1]:
                    rows += row[2]
    return rows


def main() -> None:
    client, view, expected = sys.argv[1:4]
    read = {"subscribe": with_subscribe, "psycopg": with_psycopg}[client]
    started = time.perf_counter()
    rows = read(view, int(expected))
    seconds = time.perf_counter() - started
    processes = (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)
    peak_kib = sum(resource.getrusage(who).ru_maxrss for who in processes)
    print(json.dumps({"rows": rows, "seconds": seconds, "peak_rss_bytes": peak_kib * 1024}))


if __name__ == "__main__":
    main()
