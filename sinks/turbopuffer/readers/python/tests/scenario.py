"""Run by the sink's `tests/it/tenants/readers.rs`, which describes the stored documents."""

import asyncio
import enum
import json
import os
import unittest
import uuid

import turbopuffer

from mz_turbopuffer import AsyncReader, Reader, ReaderError, tenant_digest

check = unittest.TestCase()
service = turbopuffer.Turbopuffer()
single, old, new = os.environ["SNAPSHOTS"].split()
sink = {"control_namespace": "docs-control", "sink_id": "sink-1"}


def titles(reader, tenant=None, **params):
    found = reader.query(tenant, rank_by=("id", "asc"), limit=9, include_attributes=True, **params)
    return [row["title"] for row in found.rows]


def fails(code, reader, tenant=None):
    with check.assertRaises(ReaderError) as caught:
        titles(reader, tenant)
    assert caught.exception.code == code, caught.exception


def switch(name):
    service.namespace("docs-control").write(patch_rows=[{"id": "sink-1", "active": name}])


names = json.loads(os.environ["NAMES"])
for at, vector in enumerate(names["tenants"]):
    reader = Reader(service, control_namespace=f"names{at}-control", sink_id="sink-1")
    native = {"bigint": int, "uint8": int, "uuid": uuid.UUID}.get(vector["type"], str)
    for spelling in [native(vector["value"]), vector["value"], *vector.get("same", [])]:
        assert titles(reader, spelling) == [vector["digest"]], spelling
    for spelling in vector.get("invalid", []):
        fails("invalid-tenant", reader, spelling)
only_view = {"control_namespace": "names0-control", "sink_id": "sink-1"}
first = names["tenants"][0]
assert titles(Reader(service, **only_view, view="v"), first["value"]) == [first["digest"]]
fails("not-ready", Reader(service, **only_view, view="w"), first["value"])
assert tenant_digest(enum.Enum("Tenant", {"A": 5}, type=int).A) == tenant_digest(5)
for inexact in [True, 1.0, b"a"]:
    check.assertRaises(TypeError, tenant_digest, inexact)
for vector in names["sinks"]:
    document = {"id": vector["document"], vector["attribute"]: single}
    service.namespace("other").write(upsert_rows=[document])
    named = {"sink_id": vector["sink_id"], "view": vector["view"]}
    assert titles(Reader(service, control_namespace="other", **named)) == ["single"]

cached, uncached = Reader(service, **sink), Reader(service, **sink, cache_seconds=0)
assert titles(cached, "acme") == ["green tea", "coffee"]
assert titles(cached, "acme", filters=("source_id", "Gt", 1), namespace=single) == ["coffee"]
assert titles(cached, "nobody") == []
count = {"aggregate_by": {"n": ("Count",)}}
for tenant, expected in [("acme", 2), ("nobody", 0)]:
    assert cached.query(tenant, **count).aggregations == {"n": expected}
    assert cached.multi_query(tenant, queries=[count])[0].aggregations == {"n": expected}
mixed = {"n": ("Sum", "source_id"), "last": ("Max", "source_id")}
assert cached.query("nobody", aggregate_by=mixed).aggregations == {"n": 0}
fails("wrong-layout", cached)
fails("not-ready", Reader(service, **sink, view="other"), "acme")
fails("not-ready", Reader(service, control_namespace="missing", sink_id="sink-1"))


async def read_asynchronously() -> None:
    async with turbopuffer.AsyncTurbopuffer() as client:
        check.assertRaises(TypeError, Reader, client, **sink)
        reader = AsyncReader(client, **sink)
        found = await asyncio.gather(*(reader.query(it, **count) for it in ["acme", "nobody"]))
        assert [it.aggregations for it in found] == [{"n": 2}, {"n": 0}]
        [result] = await reader.multi_query("acme", queries=[count])
        assert result.aggregations == {"n": 2}
        with check.assertRaises(ReaderError):
            await reader.query(**count)


asyncio.run(read_asynchronously())

service.namespace(f"{new}-{tenant_digest('globex')}").delete_all()
fails("no-namespace", cached, "globex")

assert titles(uncached, "acme") == ["green tea", "coffee"]
switch(old)
assert titles(cached, "acme") == ["green tea", "coffee"]
assert titles(uncached, "acme") == ["old"]
assert titles(cached, "initech") == ["only old"]

switch(single)
assert titles(cached) == ["single"]
fails("wrong-layout", cached, "acme")
service.namespace(single).delete_all()
fails("no-namespace", cached)
