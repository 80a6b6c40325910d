import unittest
from decimal import Decimal
from typing import Any

from mz_sink import Batch, Context, Description, Permanent, Retryable, SinkError, Unknown, redis
from mz_sink.redis import ErrorReply
from mz_sink.testing import FakeRedis, OpenSink, redis_failure, view


class RedisTest(unittest.TestCase):
    def test_arguments_are_encoded(self) -> None:
        fake = FakeRedis(lambda _: [1, None])
        reply = redis.command("main", "EVAL", "é", b"\0\xff", 2**64, 0.1, Decimal("1.50"))
        self.assertEqual(reply, [1, None])
        sent = [b"EVAL", b"\xc3\xa9", b"\0\xff", b"18446744073709551616", b"0.1", b"1.50"]
        self.assertEqual(fake.commands, [sent])

    def test_other_types_are_refused_before_anything_is_sent(self) -> None:
        fake = FakeRedis(lambda _: b"OK")
        commands: list[Any] = [("GET", None), ("GET", True), ("GET", ["k"]), "PING"]
        for command in commands:
            with self.subTest(command), self.assertRaises(TypeError):
                redis.pipeline("main", [("PING",), command])
        self.assertEqual(fake.commands, [])

    def test_error_replies_become_sink_errors(self) -> None:
        for message, kind, code in [
            ("OOM command not allowed", Retryable, "redis-out-of-memory"),
            ("ERR Error running script: -OOM not allowed", Retryable, "redis-out-of-memory"),
            ("LOADING Redis is loading", Retryable, "redis-unavailable"),
            ("BUSYGROUP the group exists", Permanent, "redis-refused"),
            ("NOPERM no permissions", Permanent, "redis-denied"),
            ("ERR ACL failure in script", Permanent, "redis-denied"),
        ]:
            with self.subTest(message):
                reply = ErrorReply(message)
                FakeRedis(lambda _, reply=reply: reply)
                with self.assertRaises(kind) as raised:
                    redis.command("main", "PING")
                self.assertEqual((raised.exception.code, raised.exception.__cause__), (code, reply))
                self.assertEqual(redis.pipeline("main", [["PING"]], raise_on_error=False), [reply])

    def test_failures_of_the_host_become_sink_errors(self) -> None:
        def fail(command: list[bytes]) -> None:
            raise redis_failure(command[0].decode(), "why")

        FakeRedis(fail)
        for tag, kind, code in [
            ("denied", Permanent, "redis-denied"),
            ("not-sent", Retryable, "redis-unavailable"),
            ("outcome-unknown", Unknown, "redis-outcome-unknown"),
            ("limit", Permanent, "redis-limit"),
            ("invalid", Permanent, "redis-invalid"),
        ]:
            with self.subTest(tag):
                with self.assertRaises(kind) as raised:
                    redis.command("main", tag)
                self.assertEqual((raised.exception.code, raised.exception.message), (code, "why"))

    def test_an_aborted_transaction_fails_with_the_command_that_was_refused(self) -> None:
        fake = FakeRedis(lambda command: ErrorReply("ERR" if b"NOPE" in command else "EXECABORT"))
        with self.assertRaises(SinkError) as raised:
            redis.transaction("main", [["PING"], ["NOPE"]])
        self.assertEqual(raised.exception.code, "redis-refused")
        self.assertEqual(fake.commands, [[b"MULTI"], [b"PING"], [b"NOPE"], [b"EXEC"]])


class OriginTest(unittest.TestCase):
    def test_each_view_has_an_origin(self) -> None:
        views = [view(name, {"id": "int64"}) for name in "abc"]
        origins: list[str | None] = []

        class Sink:
            def describe(self) -> Description:
                return Description("origins", "1", "convergent", "diff")

            def open(self, context: Context) -> None: ...

            def checkpoint(self) -> None: ...

            def write(self, batch: Batch, expected: str | None, next: str) -> None:
                origins.extend(map(batch.origin, views))

        OpenSink(Sink, views[:2]).write()
        self.assertEqual(origins, ["origin-0", "origin-1", None])
