"""Sends events with aiohttp and orjson, as fast as one process can."""

import asyncio
import os
from collections.abc import Iterator
from hashlib import sha256

import aiohttp
import orjson

URL = os.environ["URL"]
EVENTS = int(os.environ["EVENTS"])
IN_FLIGHT = int(os.environ["IN_FLIGHT"])
KEY = sha256(b"").hexdigest()
HEADERS = {"content-type": "application/json", "idempotency-key": KEY, "webhook-id": KEY}


async def worker(session: aiohttp.ClientSession, ids: Iterator[int]) -> None:
    for number in ids:
        row = {"id": number, "a": 1, "b": 2, "price": "3.45", "name": f"item-{number}",
               "note": f"row {number} of a generated table, v0", "flag": True, "at": "2026-01-01 00:00:00+00"}
        event = {"view": "bench", "op": "put", "timestamp": "2026-01-01T00:00:00.000Z", "count": 1,
                 "idempotency_key": KEY, "correlation_key": KEY, "row": row}
        async with session.post(URL, headers=HEADERS, data=orjson.dumps(event)) as response:
            response.raise_for_status()
            await response.read()


async def main() -> None:
    # All workers take their ids from the same iterator.
    ids = iter(range(EVENTS))
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=IN_FLIGHT)) as session:
        await asyncio.gather(*(worker(session, ids) for _ in range(IN_FLIGHT)))


asyncio.run(main())
