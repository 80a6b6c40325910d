"""Tests `LiveView` in the installed wheel, as `test_package.py` does for `subscribe()`."""

import asyncio
import json
import math
import os
import socket
import struct
import tempfile
import time
import unittest
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit
from uuid import UUID

from mz_wasm_sink import LiveView, RowChange, SubscribeError

HERE = Path(__file__).resolve().parent
URL = urlsplit(os.environ["MATERIALIZE_URL"])


def sql(statement):
    """Runs a statement on the simulator, which asks for no password."""
    startup = b"\0\3\0\0user\0materialize\0database\0materialize\0\0"
    with socket.create_connection((URL.hostname, URL.port)) as server, server.makefile("rb") as reader:
        for tag, body in [(b"", startup), (b"Q", statement.encode() + b"\0")]:
            server.sendall(tag + struct.pack("!i", len(body) + 4) + body)
            while tag != b"Z":
                tag, length = struct.unpack("!ci", reader.read(5))
                body = reader.read(length - 4)
                assert tag != b"E", body


class Proxy:
    """Forwards to the simulator, except during an outage."""

    def __init__(self):
        self.is_down, self.refused, self.writers = True, asyncio.Event(), []

    async def accept(self, reader, writer):
        if self.is_down:
            writer.close()
            self.refused.set()
            return
        upstream = await asyncio.open_connection(URL.hostname, URL.port)
        self.writers += [writer, upstream[1]]
        with suppress(asyncio.CancelledError):
            await asyncio.gather(self.copy(reader, upstream[1]), self.copy(upstream[0], writer))

    async def copy(self, reader, writer):
        with suppress(ConnectionError):
            while data := await reader.read(65536):
                writer.write(data)
        writer.close()

    def fail(self):
        self.is_down = True
        self.refused.clear()
        for writer in self.writers:
            writer.close()


class BundledProgram(unittest.IsolatedAsyncioTestCase):
    async def test_outages_are_waited_out_and_only_net_changes_arrive(self):
        sql("CREATE TABLE live_python (id bigint, item text)")
        self.addCleanup(sql, "DROP TABLE live_python")
        sql("INSERT INTO live_python VALUES (1, 'tea'), (2, 'milk')")
        proxy = Proxy()
        server = await asyncio.start_server(proxy.accept, "127.0.0.1", 0)
        self.addCleanup(server.close)
        self.addCleanup(proxy.fail)
        url = URL._replace(netloc=f"materialize@127.0.0.1:{server.sockets[0].getsockname()[1]}")
        keys = {"live_python": "id", "orders": "item"}
        async with asyncio.timeout(120), LiveView(list(keys), key=keys, url=url.geturl()) as live:
            await proxy.refused.wait()
            proxy.is_down = False
            await live.wait_async()
            watch = live.watch()
            self.assertCountEqual([it.key for it in await anext(watch)], [1, 2, "tea"])
            proxy.fail()
            sql("UPDATE live_python SET item = 'oats' WHERE id = 2")
            await proxy.refused.wait()
            before, after = {"id": 2, "item": "milk"}, {"id": 2, "item": "oats"}
            self.assertEqual(live.get("live_python", 2), before)
            proxy.is_down = False
            self.assertEqual(await anext(watch), [RowChange("live_python", 2, before, after)])
        self.assertEqual([changes async for changes in watch], [])

    def test_an_error_that_is_not_an_outage_ends_it(self):
        for view, key, code in [("missing", "id", "unknown-object"), ("orders", "di", "no-key")]:
            with LiveView(view, key=key) as live:
                self.assertRaisesRegex(SubscribeError, code, live.wait, 60)

    def test_a_query_is_a_view_too(self):
        with LiveView(query="SELECT id FROM orders", key="id") as live:
            live.wait(60)
            self.assertEqual(live.snapshot(), {"query": {1: {"id": 1}}})


class ScriptedProgram(unittest.TestCase):
    def setUp(self):
        self.records = Path(self.enterContext(tempfile.TemporaryDirectory()))
        variables = {"MZ_WASM_SINK_PROGRAM": str(HERE / "program.sh"), "RECORDS": str(self.records)}
        self.enterContext(mock.patch.dict(os.environ, variables, SCRIPT="replay"))

    def start(self, **options):
        for file in self.records.iterdir():
            file.unlink()
        self.steps = self.frontier = 0
        self.live = self.enterContext(LiveView(["a", "b"], key={"a": "k", "b": ["k", "v"]}, **options))
        return self.live

    def send(self, *messages):
        self.steps += 1
        (self.records / "next").write_text("".join(f"{json.dumps(it)}\n" for it in messages))
        (self.records / "next").rename(self.records / str(self.steps))

    def part(self, changes, first=False, last=False, replace=(), types=("int32", "text")):
        self.frontier += 1000 * last
        columns = [{"name": name, "type": kind} for name, kind in zip("kv", types)]
        groups = [
            {"view": view, "timestamp": "0", "columns": columns, "diffs": [diff], "values": [[k], [v]]}
            for view, diff, k, v in changes
        ]
        end = {"frontier": str(self.frontier), "token": "t"} if last else {"frontier": None, "token": None}
        return {"type": "batch", "first": first, "replace": replace, "changes": groups, **end}

    def play(self, *parts):
        self.send(*(self.part(**part) for part in parts))
        deadline = time.monotonic() + 60
        while self.live.frontier != self.frontier:
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.005)

    def test_readers_see_complete_timestamps_and_net_changes(self):
        live, copy = self.start(), {"a": {}, "b": {}}
        watch = live.watch()
        for step in json.loads((HERE / "live.json").read_text()):
            self.play(*step["parts"])
            found = []
            for it in next(watch):
                self.assertEqual(copy[it.view].pop(it.key, None), it.before)
                self.assertIs(live.get(it.view, it.key), it.after)
                copy[it.view].update({it.key: it.after} if it.after else {})
                found.append([it.view, it.key, it.before and it.before["v"], it.after and it.after["v"]])
            self.assertCountEqual(json.loads(json.dumps(found)), step["watch"], step["name"])
            self.assertEqual(live.snapshot(), copy)
        self.send({"type": "end"})
        self.assertEqual(list(watch), [])
        self.assertEqual(live.snapshot(), copy)
        self.assertCountEqual(live.rows("a"), copy["a"].values())

    def test_there_are_no_rows_before_the_first_snapshot(self):
        live = self.start()
        self.assertRaisesRegex(TimeoutError, "no snapshot after 0 s", live.wait, 0)
        self.assertRaises(TimeoutError, asyncio.run, asyncio.wait_for(live.wait_async(), 0.01))
        self.assertRaisesRegex(RuntimeError, "wait for", live.get, "a", 1)
        self.assertEqual(live.staleness, math.inf)
        self.play({"first": True, "last": True, "replace": ["a", "b"], "changes": []})
        live.wait(60)
        self.assertEqual((live.rows("a"), next(live.watch())), ([], []))
        for now, staleness in [(3.5, 2.5), (0.5, 0)]:
            with mock.patch("time.time", return_value=now):
                self.assertEqual(live.staleness, staleness)

    def test_close_ends_a_wait(self):
        live = self.start()
        live.close()
        self.assertRaisesRegex(RuntimeError, "closed", live.wait, 60)
        self.assertEqual(list(live.watch()), [])

    def test_a_duplicated_key_is_an_error_for_every_reader(self):
        for replace, changes in [([], [["a", 1, 1, "y"]]), (["a"], [["a", 2, 2, "x"]])]:
            with self.start() as live:
                self.play({"first": True, "last": True, "changes": [["a", 1, 1, "x"]]})
                watch = live.watch()
                next(watch)
                self.send(self.part(changes, first=True, last=True, replace=replace))
                for read, *arguments in [(next, watch), (live.wait,), (live.rows, "b")]:
                    self.assertRaisesRegex(SubscribeError, f"key-violation.*key, {changes[0][2]};", read, *arguments)
                self.assertEqual(live.staleness, math.inf)

    def test_the_last_rows_are_served_until_every_key_is_unique(self):
        live = self.start(on_duplicate_key="wait")
        for step in json.loads((HERE / "duplicates.json").read_text()):
            part = {"first": True, "last": True, "changes": step["changes"], "replace": step.get("replace", [])}
            if step["duplicate"] is None:
                self.play(part)
            else:
                self.send(self.part(**part))
            deadline = time.monotonic() + 60
            while getattr(live.key_violation, "key", None) != step["duplicate"]:
                self.assertLess(time.monotonic(), deadline, step["name"])
                time.sleep(0.005)
            rows = [f"{row['k']}{row['v']}" for row in live.rows("a") + live.rows("b")]
            self.assertCountEqual(rows, step["rows"], step["name"])

    def replace(self, kind, *keys):
        changes = [["a", 1, key, "x"] for key in keys]
        return {"first": True, "last": True, "replace": ["a"], "types": (kind, "text"), "changes": changes}

    def test_a_key_of_another_type_is_deleted_and_then_inserted(self):
        watch = self.start().watch()
        self.play(self.replace("json", "1"))
        next(watch)
        for parts, expected in [
            ([("json", "true")], [("1", False), ("True", True)]),
            ([("text", "1")], [("True", False), ("'1'", True)]),
            ([("int32", 1)], [("'1'", False), ("1", True)]),
            ([("numeric", "1"), ("numeric",)], [("1", False)]),
        ]:
            self.play(*(self.replace(*part) for part in parts))
            self.assertEqual([(repr(it.key), bool(it.after)) for it in next(watch)], expected)

    def test_get_refuses_a_key_that_no_row_can_have(self):
        live, uuid, time = self.start(), UUID(int=1), datetime(2020, 1, 1, tzinfo=UTC)
        for kind, wire, found, refused in [
            ("int32", 7, [7, (7,), [7]], ["7", 7.5, True, (), (7, 7)]),
            ("uuid", str(uuid), [uuid], [str(uuid)]),
            ("numeric", "0.1", [Decimal("0.10")], [0.1, "0.1"]),
            ("bytes", "AA==", [b"\0", bytearray(1)], ["AA=="]),
            ("timestamptz", "2020-01-01T00:00:00Z", [time], [time.replace(tzinfo=None), str(time)]),
            ("date", "+015000-01-01", ["+015000-01-01"], [time]),
            ({"array": "int32"}, "[7]", [[7], (7,)], [7, ["7"]]),
        ]:
            self.play(self.replace(kind, wire))
            self.assertIsNone(live.get("a", None))
            for key in found:
                self.assertIsNotNone(live.get("a", key), key)
            for key in refused:
                self.assertRaisesRegex(TypeError, "takes", live.get, "a", key)
        for key in (7, (7,)):
            self.assertRaisesRegex(TypeError, "k, v", live.get, "b", key)

    def test_jsonb_keys_that_python_takes_for_equal_advise_a_cast(self):
        live = self.start()
        self.send(self.part(**self.replace("json", "1", "true")))
        self.assertRaisesRegex(SubscribeError, "cast its jsonb to text", live.wait, 60)

    def test_garbage_collection_ends_the_program(self):
        self.steps = self.frontier = 0
        self.live = LiveView("a", key="k")
        self.play(self.replace("int32", 1))
        pid, deadline = int((self.records / "pid").read_text()), time.monotonic() + 60
        del self.live
        with self.assertRaises(ProcessLookupError):
            while time.monotonic() < deadline:
                os.kill(pid, 0)
                time.sleep(0.005)

    def test_keys_and_rows_are_compared_by_value(self):
        for kind, key in [("float", "NaN"), ("numeric", "NaN"), ("json", '{"a":[1]}')]:
            with self.start() as live:
                watch = live.watch()
                part = {"first": True, "last": True, "replace": ["a"], "types": (kind, "json")}
                self.play({**part, "changes": [["a", 1, key, "1"]]})
                [inserted] = next(watch)
                self.assertIs(live.get("a", inserted.after["k"]), inserted.after)
                self.play({**part, "changes": [["a", 1, key, "true"]]})
                [updated] = next(watch)
                self.assertIs(updated.before, inserted.after)
                self.play({**part, "changes": [["a", 1, key, "true"]]})
            self.assertEqual(list(watch), [])

    def test_every_view_needs_a_key(self):
        for key in ([], {"a": "k"}, {"a": "k", "b": []}, {"a": "k", "b": "k", "c": "k"}):
            self.assertRaisesRegex(SubscribeError, "arguments", LiveView, ["a", "b"], key=key)


class Manual(unittest.TestCase):
    def test_the_example_prints_the_rows(self):
        page = (HERE.parents[1] / "docs/subscribe.md").read_text()
        source = page.split("```py\n")[1].split("```")[0]
        printed = mock.Mock(side_effect=[None, KeyboardInterrupt])
        with self.assertRaises(KeyboardInterrupt):
            exec(source, {"print": printed})  # noqa: S102 (it is the manual's source)
        row = {"id": 1, "item": "tea"}
        self.assertEqual(printed.call_args_list, [mock.call(row), mock.call(1, None, row)])
