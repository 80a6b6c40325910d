"""Tests the installed wheel. The end-to-end test `first_run::packages` installs it and runs this,
with a table `orders` at MATERIALIZE_URL."""

import asyncio
import json
import os
import select
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from unittest import mock
from uuid import UUID

from mz_wasm_sink import Change, SubscribeError, subscribe

HERE = Path(__file__).resolve().parent


class BundledProgram(unittest.TestCase):
    def test_a_snapshot_arrives(self):
        rows = []
        for batch in subscribe("orders", key="id", cluster="quickstart", idle_interval=0.1):
            rows += [change.row for change in batch.changes]
            if batch.token:
                break
        self.assertEqual(rows, [{"id": 1, "item": "tea"}])
        rest = list(subscribe("orders", key="id", resume=batch.token, up_to=batch.frontier + 1))
        self.assertFalse(any(batch.replace or batch.changes for batch in rest))

    def test_each_view_can_have_its_own_key(self):
        views = ["orders", "totals"]
        batch = next(subscribe(views, key={"orders": ["id", "item"], "totals": "n"}))
        self.assertEqual(batch.replace, views)
        with self.assertRaisesRegex(SubscribeError, 'totals has no key column "-id"'):
            next(subscribe(views, key={"orders": "id", "totals": ["-id", "n"]}))

    def test_the_module_runs_the_program(self):
        ended = subprocess.run([sys.executable, "-m", "mz_wasm_sink"], capture_output=True, check=False)
        self.assertEqual(ended.returncode, 2)
        self.assertIn(b"Usage: mz-wasm-sink", ended.stderr)

    def test_the_program_ends_with_its_parent(self):
        source = (
            "import signal, mz_wasm_sink\n"
            "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
            "for _ in mz_wasm_sink.subscribe('orders', idle_interval=3600): print(flush=True)"
        )
        for number in (signal.SIGINT, signal.SIGKILL):
            parent = subprocess.Popen(
                [sys.executable, "-c", source], stdout=subprocess.PIPE, stderr=subprocess.PIPE
            )
            parent.stdout.readline()
            parent.send_signal(number)
            # The program shares this stderr, which therefore closes only when both have ended.
            parent.communicate(timeout=60)
            self.assertEqual(parent.returncode, -number)

    def test_a_forked_child_exits_and_leaves_the_subscription_to_its_parent(self):
        ended = subprocess.run(
            [sys.executable, HERE / "fork.py"], capture_output=True, timeout=60, check=False
        )
        self.assertEqual((ended.returncode, ended.stderr), (0, b""))

    def test_a_forked_child_does_not_keep_the_program_alive(self):
        source = (
            "import os, mz_wasm_sink\n"
            "subscription = mz_wasm_sink.subscribe('orders', idle_interval=3600)\n"
            "next(subscription)\n"
            "if os.fork() == 0: os.close(2), os.read(0, 1)\n"
            "os._exit(0)"
        )
        pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen([sys.executable, "-c", source], **pipes) as parent:
            # Only the program still has this stderr. The child waits until its stdin closes.
            self.assertTrue(select.select([parent.stderr], [], [], 60)[0])
            self.assertEqual(parent.stderr.read(), b"")


class ScriptedProgram(unittest.TestCase):
    def setUp(self):
        self.records = Path(self.enterContext(tempfile.TemporaryDirectory()))
        variables = {
            "MZ_WASM_SINK_PROGRAM": str(HERE / "program.sh"),
            "RECORDS": str(self.records),
            "SCRIPT": "batch; read line",
            "GROUP": "",
        }
        self.enterContext(mock.patch.dict(os.environ, variables))

    def assert_ended(self):
        with self.assertRaises(ProcessLookupError):
            os.kill(int((self.records / "pid").read_text()), 0)

    def outcome(self, *views, **options):
        batches = 0
        try:
            for _ in subscribe(*views, **options):
                batches += 1
        except SubscribeError as error:
            return batches, error.code
        return batches, None

    def test_only_an_end_line_is_a_clean_end(self):
        for case in json.loads((HERE / "outputs.json").read_text()):
            with self.subTest(case["name"]):
                os.environ["SCRIPT"] = case["script"]
                self.assertEqual(self.outcome("v"), (case["batches"], case["code"]))
                self.assert_ended()

    def test_errors_before_the_start_have_codes(self):
        for options in (
            {},
            {"views": "v", "query": "SELECT 1"},
            {"views": "postgres://u:secret@host/db"},
            {"views": "v", "password": "\0"},
        ):
            self.assertEqual(self.outcome(**options), (0, "arguments"))
        os.environ["MZ_WASM_SINK_PROGRAM"] = str(self.records / "missing")
        self.assertEqual(self.outcome("v"), (0, "program"))

    def test_credentials_are_passed_in_the_environment(self):
        os.environ["SCRIPT"] = '[ "$MATERIALIZE_URL $MZ_WASM_SINK_SUBSCRIBE_PASSWORD" = "secret1 secret2" ] && end'
        self.assertEqual(self.outcome("v", url="secret1", password="secret2"), (0, None))
        self.assertNotIn("secret", (self.records / "arguments").read_text())

    def test_break_ends_the_program_although_the_subscription_is_kept(self):
        subscription = subscribe("v")
        for _ in subscription:
            break
        self.assert_ended()
        self.assertRaisesRegex(ValueError, "closed", list, subscription)

    def test_an_exception_ends_the_program(self):
        with self.assertRaises(KeyboardInterrupt):
            for _ in subscribe("v"):
                raise KeyboardInterrupt
        self.assert_ended()

    def test_dropping_the_subscription_ends_the_program(self):
        next(subscribe("v"))
        self.assert_ended()

    def test_a_thread_can_close_a_waiting_loop(self):
        subscription = subscribe("v")
        for _ in subscription:
            timer = threading.Timer(0.05, subscription.close)
            timer.start()
        timer.join()
        self.assert_ended()

    def test_a_signal_handler_can_close_a_waiting_loop(self):
        subscription = subscribe("v")
        signal.signal(signal.SIGALRM, lambda *_: subscription.close())
        for _ in subscription:
            signal.setitimer(signal.ITIMER_REAL, 0.05)
        self.assert_ended()

    def test_async_for_yields_batches_and_errors(self):
        async def read(batches):
            async for batch in subscribe("v"):
                batches.append(batch)

        os.environ["SCRIPT"], batches = "batch; batch; end", []
        asyncio.run(read(batches))
        os.environ["SCRIPT"] = "batch; exit 2"
        self.assertRaisesRegex(SubscribeError, "arguments", asyncio.run, read(batches))
        self.assertEqual(len(batches), 3)

    def test_leaving_async_with_ends_the_program(self):
        async def main():
            async with subscribe("v") as subscription:
                await anext(subscription)
            self.assert_ended()

        asyncio.run(main())

    def test_cancellation_ends_the_program_although_the_subscription_is_kept(self):
        async def main(is_busy):
            subscription, started = subscribe("v"), asyncio.Event()

            async def read():
                async for _ in subscription:
                    started.set()
                    if is_busy:
                        await asyncio.Future()

            task = asyncio.create_task(read())
            await started.wait()
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
            # The event loop finalizes an abandoned generator in a task of its own.
            for _ in range(3):
                await asyncio.sleep(0)
            self.assert_ended()

        for is_busy in (False, True):
            asyncio.run(main(is_busy))

    def test_a_slow_consumer_blocks_the_program(self):
        os.environ["SCRIPT"] = "flood"
        with subscribe("v") as subscription:
            next(subscription)
            time.sleep(1)
            self.assertFalse((self.records / "flooded").exists())
            self.assertEqual(len(list(subscription)), 199)

    def test_changes_are_a_sequence_across_groups_of_any_width(self):
        rows = [{}, {"a": "x"}, {"'}": "y", "k0": "z"}]
        groups = [
            {
                "view": "v",
                "timestamp": "7",
                "diffs": [1],
                "columns": [{"name": name, "type": "text"} for name in row],
                "values": [[value] for value in row.values()],
            }
            for row in rows
        ]
        os.environ.update(SCRIPT="batch; end", GROUP=",".join(map(json.dumps, groups)))
        [batch] = subscribe("v")
        self.assertEqual([change.row for change in batch.changes], rows)
        self.assertEqual(batch.changes, [Change("v", 7, 1, row) for row in rows])
        self.assertEqual(len(batch.changes), 3)

    def test_values_are_exact(self):
        os.environ["SCRIPT"] = "batch; end"
        record = {"record": [{"name": "n", "type": "numeric"}, {"name": "d", "type": "date"}]}
        for kind, wire, expected in [
            ("int64", "18446744073709551615", 2**64 - 1),
            ("float", 1, 1.0),
            ("float", "-Infinity", float("-inf")),
            ("numeric", "1." + "1" * 38, Decimal("1." + "1" * 38)),
            ("bytes", "AP8=", b"\0\xff"),
            ("timestamptz", "2024-01-02T03:04:05.000006Z", datetime(2024, 1, 2, 3, 4, 5, 6, UTC)),
            ("uuid", str(UUID(int=1)), UUID(int=1)),
            ("time", "01:02:03", datetime(1, 1, 1, 1, 2, 3, 0, UTC).time()),
            ("date", "+010000-01-01", "+010000-01-01"),
            ("time", "24:00:00", "24:00:00"),
            ("json", '[0.1,9007199254740993,"1"]', [Decimal("0.1"), 2**53 + 1, "1"]),
            ({"array": "int64"}, '[["9007199254740993",null]]', [[2**53 + 1, None]]),
            ({"map": {"array": "float"}}, '{"a":[0.1]}', {"a": [0.1]}),
            (record, '{"n":1.50,"d":"2024-01-02"}', {"n": Decimal("1.50"), "d": date(2024, 1, 2)}),
            ("unknown", "é", "é"),
        ]:
            group = {"view": "v", "timestamp": "7", "diffs": [2, -1], "values": [[wire, None]]}
            os.environ["GROUP"] = json.dumps({**group, "columns": [{"name": "c", "type": kind}]})
            [batch] = subscribe("v")
            self.assertEqual(repr(batch.changes[0].row["c"]), repr(expected))
            self.assertEqual(batch.changes[1], Change("v", 7, -1, {"c": None}))


if __name__ == "__main__":
    unittest.main()
