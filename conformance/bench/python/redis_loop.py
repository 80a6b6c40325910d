"""Copies changes from Materialize to Redis with psycopg and a redis-py pipeline, and prints the seconds."""

import json
import os
from time import perf_counter

import psycopg
import redis

NAMES = ["id", "a", "b", "price", "name", "note", "flag", "at"]
TYPES = ["int8", "int4", "int8", "text", "text", "text", "bool", "text"]


def copy_changes(connection: psycopg.Connection, client: redis.Redis) -> None:
    """Writes each timestamp in one transaction with its checkpoint."""
    pipeline = client.pipeline()
    current = None
    with connection.cursor().copy(f"COPY ({os.environ['SUBSCRIBE']}) TO STDOUT".encode()) as copy:
        copy.set_types(["int8", "text", *TYPES])
        for time, state, *row in copy.rows():
            if time != current:
                pipeline.set("checkpoint", time)
                pipeline.execute()
                current = time
            if state == "delete":
                pipeline.unlink(f"bench:{row[0]}")
            else:
                pipeline.set(f"bench:{row[0]}", json.dumps(dict(zip(NAMES, row, strict=True))))
    pipeline.execute()


with psycopg.connect(os.environ["MATERIALIZE_URL"], autocommit=True) as materialize:
    started = perf_counter()
    copy_changes(materialize, redis.Redis.from_url(os.environ["REDIS_URL"]))
    print(perf_counter() - started)
