"""Embeds and loads rows with the sink's batch sizes and requests in flight.

It passes the service's base64 on without decoding it. It upserts without conditions
and without a checkpoint, and does not wait for the index.
"""

import asyncio
import os
from typing import Any

import httpx
import orjson
import psycopg
import turbopuffer
from psycopg.types.numeric import FloatLoader
from psycopg.types.string import TextLoader

ROWS = int(os.environ["ROWS"])
WRITE_ROWS, BATCH_TEXTS, IN_FLIGHT, DIMENSIONS = 1024, 128, 16, 256

OPTIONS = {"model": "text-embedding-3-small", "dimensions": DIMENSIONS, "encoding_format": "base64"}

# OIDs of PostgreSQL types.
INT8, TIMESTAMPTZ, NUMERIC = 20, 1184, 1700

SCHEMA = {
    "id": "string", "a": "int", "b": "int", "price": "float", "name": "string",
    "note": {"type": "string", "filterable": False}, "flag": "bool", "at": "string",
    "meaning": {"type": f"[{DIMENSIONS}]f32", "ann": True},
}  # fmt: skip


async def main() -> None:
    base_url = os.environ["TURBOPUFFER_BASE_URL"]
    namespace = turbopuffer.AsyncTurbopuffer(api_key="none", base_url=base_url).namespace("bench")
    service = httpx.AsyncClient(timeout=60)
    requests, batches = asyncio.Semaphore(IN_FLIGHT), asyncio.Semaphore(IN_FLIGHT)

    async def embed(texts: tuple[str, ...]) -> list[str]:
        body = {**OPTIONS, "input": texts}
        async with requests:
            response = await service.post(os.environ["EMBEDDINGS_URL"], content=orjson.dumps(body))
        return [it["embedding"] for it in orjson.loads(response.raise_for_status().content)["data"]]

    async def load(rows: list[Any]) -> None:
        _, _, ids, a, b, price, name, note, flag, at = zip(*rows, strict=True)
        starts = range(0, len(note), BATCH_TEXTS)
        parts = await asyncio.gather(*(embed(note[i : i + BATCH_TEXTS]) for i in starts))
        columns = {
            "id": ids, "a": a, "b": list(map(int, b)), "price": price, "name": name, "note": note,
            "flag": flag, "at": at, "meaning": [vector for part in parts for vector in part],
        }  # fmt: skip
        async with requests:
            await namespace.write(
                upsert_columns=columns, schema=SCHEMA, distance_metric="cosine_distance"
            )
        batches.release()

    cursor = psycopg.ClientCursor(psycopg.connect(os.environ["MATERIALIZE_URL"], autocommit=True))
    for oid, loader in {INT8: TextLoader, TIMESTAMPTZ: TextLoader, NUMERIC: FloatLoader}.items():
        cursor.adapters.register_loader(oid, loader)
    cursor.execute("BEGIN")
    cursor.execute("DECLARE c CURSOR FOR SUBSCRIBE bench")

    def fetch(count: int) -> list[Any]:
        return list(cursor.execute(f"FETCH {count} c WITH (timeout = '10s')").fetchall())

    moved = 0
    async with asyncio.TaskGroup() as tasks:
        while moved < ROWS:
            if rows := await asyncio.to_thread(fetch, min(WRITE_ROWS, ROWS - moved)):
                moved += len(rows)
                await batches.acquire()
                tasks.create_task(load(rows))


asyncio.run(main())
# The subscription never ends.
os._exit(0)
