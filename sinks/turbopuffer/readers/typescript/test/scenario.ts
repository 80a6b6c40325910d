// Run by the sink's `tests/it/tenants/readers.rs`, which describes the stored documents.

import assert from "node:assert/strict";
import Service, { type NamespaceQueryParams as Query } from "@turbopuffer/turbopuffer";
import { Reader, type Tenant, tenantDigest } from "mz-turbopuffer";

const service = new Service();
const [single, old, current] = process.env.SNAPSHOTS!.split(" ");
const sink = { controlNamespace: "docs-control", sinkId: "sink-1" };

async function titles(reader: Reader, tenant?: Tenant, params: Query = {}) {
  const found = await reader.query({ tenant, rank_by: ["id", "asc"], limit: 9, include_attributes: true, ...params });
  return found.rows!.map((row) => row.title);
}

const fails = (code: string, reader: Reader, tenant?: Tenant) => assert.rejects(titles(reader, tenant), { code });
const switchTo = (active: string) => service.namespace("docs-control").write({ patch_rows: [{ id: "sink-1", active }] });

const names = JSON.parse(process.env.NAMES!);
for (const [at, { type, value, digest, same = [], invalid = [] }] of names.tenants.entries()) {
  const reader = new Reader(service, { ...sink, controlNamespace: `names${at}-control` });
  const native = ["bigint", "uint8"].includes(type) ? BigInt(value) : value;
  for (const spelling of [native, value, ...same]) assert.deepEqual(await titles(reader, spelling), [digest]);
  for (const spelling of invalid) await fails("invalid-tenant", reader, spelling);
}
const [onlyView, first] = [{ ...sink, controlNamespace: "names0-control" }, names.tenants[0]];
assert.deepEqual(await titles(new Reader(service, { ...onlyView, view: "v" }), first.value), [first.digest]);
await fails("not-ready", new Reader(service, { ...onlyView, view: "w" }), first.value);
assert.equal(await tenantDigest(42), await tenantDigest(42n));
for (const inexact of [2 ** 53, 1.5, "\ud800"]) await assert.rejects(tenantDigest(inexact), TypeError);
for (const { sink_id: sinkId, view, document, attribute } of names.sinks) {
  await service.namespace("other").write({ upsert_rows: [{ id: document, [attribute]: single }] });
  assert.deepEqual(await titles(new Reader(service, { controlNamespace: "other", sinkId, view })), ["single"]);
}

const [cached, uncached] = [new Reader(service, sink), new Reader(service, { ...sink, cacheSeconds: 0 })];
assert.deepEqual(await titles(cached, "acme"), ["green tea", "coffee"]);
assert.deepEqual(await titles(cached, "acme", { filters: ["source_id", "Gt", 1], namespace: single }), ["coffee"]);
assert.deepEqual(await titles(cached, "nobody"), []);
const count = { aggregate_by: { n: ["Count"] } } satisfies Query;
for (const [tenant, n] of [["acme", 2], ["nobody", 0]]) {
  assert.deepEqual((await cached.query({ tenant, ...count })).aggregations, { n });
  assert.deepEqual((await cached.multiQuery({ tenant, queries: [count] }))[0].aggregations, { n });
}
const mixed = { aggregate_by: { n: ["Sum", "source_id"], last: ["Max", "source_id"] } } as unknown as Query;
assert.deepEqual((await cached.query({ tenant: "nobody", ...mixed })).aggregations, { n: 0 });
await fails("wrong-layout", cached);
await fails("not-ready", new Reader(service, { ...sink, view: "other" }), "acme");
await fails("not-ready", new Reader(service, { ...sink, controlNamespace: "missing" }));

await service.namespace(`${current}-${await tenantDigest("globex")}`).deleteAll();
await fails("no-namespace", cached, "globex");

assert.deepEqual(await titles(uncached, "acme"), ["green tea", "coffee"]);
await switchTo(old);
assert.deepEqual(await titles(cached, "acme"), ["green tea", "coffee"]);
assert.deepEqual(await titles(uncached, "acme"), ["old"]);
assert.deepEqual(await titles(cached, "initech"), ["only old"]);

await switchTo(single);
assert.deepEqual(await titles(cached), ["single"]);
await fails("wrong-layout", cached, "acme");
await service.namespace(single).deleteAll();
await fails("no-namespace", cached);
