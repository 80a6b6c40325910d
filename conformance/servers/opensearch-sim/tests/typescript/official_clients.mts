// Exercises OpenSearch or Elasticsearch with its official JavaScript client. The environment is the
// same as for the Python program, which has more checks.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { Client as Elasticsearch } from "@elastic/elasticsearch";
import { Client as OpenSearch } from "@opensearch-project/opensearch";

const isOpenSearch = process.env.PRODUCT === "opensearch";
const node = process.env.URL!;
const prefix = `conformance-${randomBytes(6).toString("hex")}-`;
const insecure = { rejectUnauthorized: false };
// Both clients have the same methods here, but their types have nothing in common.
const client: any = isOpenSearch
  ? new OpenSearch({ node, ssl: insecure, maxRetries: 0 })
  : new Elasticsearch({ node, tls: insecure, maxRetries: 0 });

/** The body of a response. Only the client for OpenSearch wraps it. */
async function body(response: Promise<any>): Promise<any> {
  return isOpenSearch ? (await response).body : response;
}

const mappings = {
  dynamic: "strict",
  properties: { key: { type: "keyword" }, count: { type: "long" }, deleted: { type: "boolean" } },
};

async function index(name: string): Promise<string> {
  const settings = { number_of_replicas: 0 };
  const definition = isOpenSearch ? { body: { settings, mappings } } : { settings, mappings };
  await client.indices.create({ index: prefix + name, ...definition });
  return prefix + name;
}

async function refused(status: number, type: string, call: () => Promise<any>): Promise<void> {
  await assert.rejects(call, (error: any) => {
    assert.equal(error.statusCode, status);
    assert.match(JSON.stringify(error.meta.body), new RegExp(type));
    return true;
  });
}

/** Writes documents with external versions, and returns the status of each. */
async function bulk(target: string, documents: [string, number, object][]): Promise<number[]> {
  const lines = documents.flatMap(([_id, version, source]) => [
    { index: { _id, version, version_type: "external" } },
    source,
  ]);
  const operations = isOpenSearch ? { body: lines } : { operations: lines };
  const { items } = await body(client.bulk({ index: target, refresh: true, ...operations }));
  return items.map((item: any) => item.index.status);
}

async function search(request: object, index?: string): Promise<any[]> {
  const given = isOpenSearch ? { body: request } : request;
  return (await body(client.search({ index, ...given }))).hits.hits;
}

const checks = {
  async only_newer_versions_replace_a_document() {
    const rows = await index("versions");
    const put: [string, number, object][] = [5, 5, 4, 6].map((n) => ["1", n, { key: `${n}` }]);
    assert.deepEqual(await bulk(rows, put), [201, 409, 409, 200]);
  },

  async items_of_a_request_fail_alone() {
    const rows = await index("items");
    const found = await bulk(rows, [
      ["good", 1, { key: "a" }],
      ["number", 1, { count: "many" }],
      ["unknown", 1, { other: 1 }],
      ["long", 1, { key: "x".repeat(32767) }],
    ]);
    assert.deepEqual(found, [201, 400, 400, 400]);
  },

  async a_document_is_replaced_by_compare_and_set() {
    const rows = await index("swap");
    const write = (key: string, more: object) => {
      const source = isOpenSearch ? { body: { key } } : { document: { key } };
      return body(client.index({ index: rows, id: "a", ...source, ...more }));
    };
    const first = await write("A", { op_type: "create" });
    const known = { if_seq_no: first._seq_no, if_primary_term: first._primary_term };
    await write("B", known);
    const conflict = "version_conflict_engine_exception";
    await refused(409, conflict, () => write("C", known));
    await refused(409, conflict, () => write("C", { op_type: "create" }));
  },

  async an_alias_has_one_index_for_writes() {
    const [first, second, alias] = [await index("alias-1"), await index("alias-2"), `${prefix}alias`];
    const move = (to: string, from?: string) => {
      const add = { index: to, alias, filter: { term: { deleted: false } }, is_write_index: true };
      const actions = [...(from ? [{ remove: { index: from, alias } }] : []), { add }];
      return client.indices.updateAliases(isOpenSearch ? { body: { actions } } : { actions });
    };
    await move(first);
    await bulk(first, [["1", 1, { deleted: false }], ["2", 1, { deleted: true }]]);
    assert.deepEqual((await search({}, alias)).map((hit) => hit._id), ["1"]);
    await refused(500, "more than one write index", () => move(second));
    await move(second, first);
    assert.deepEqual(Object.keys(await body(client.indices.getAlias({ name: alias }))), [second]);
  },

  async a_point_in_time_does_not_change() {
    const rows = await index("pit");
    await bulk(rows, [["1", 1, { key: "a" }], ["2", 1, { key: "b" }]]);
    const created = isOpenSearch
      ? (await body(client.createPit({ index: rows, keep_alive: "1m" }))).pit_id
      : (await client.openPointInTime({ index: rows, keep_alive: "1m" })).id;
    await bulk(rows, [["3", 1, { key: "c" }]]);
    const page = { size: 1, pit: { id: created, keep_alive: "1m" }, sort: [{ key: "asc" }] };
    const [first] = await search(page);
    const rest = await search({ ...page, size: 5, search_after: first.sort });
    assert.deepEqual([first, ...rest].map((hit) => hit._id), ["1", "2"]);
    await (isOpenSearch
      ? client.deletePit({ body: { pit_id: [created] } })
      : client.closePointInTime({ id: created }));
  },
};

try {
  for (const [name, check] of Object.entries(checks)) {
    await check();
    console.log("ok", name);
  }
} finally {
  const all = await body(client.indices.get({ index: `${prefix}*`, expand_wildcards: "all" }));
  for (const name of Object.keys(all)) {
    await client.indices.delete({ index: name });
  }
}
