// Tests the turbopuffer API with the official TypeScript client. The checks and their names are the
// same as in ../python/official_client.py, which also says how to run them. The only difference is
// that numbers are exact only up to 2^53 here.

import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";

import Turbopuffer from "@turbopuffer/turbopuffer";
import type { Filter } from "@turbopuffer/turbopuffer/resources";
import type {
  Namespace,
  NamespaceQueryParams,
  NamespaceWriteParams,
  Row,
} from "@turbopuffer/turbopuffer/resources/namespaces";

const baseURL = process.env["TURBOPUFFER_BASE_URL"];
const apiKey = process.env["TURBOPUFFER_API_KEY"];
const simulated = process.env["SIM"] === "1";
const prefix = `sim-conformance-${randomBytes(6).toString("hex")}-`;

const client = new Turbopuffer({ apiKey, baseURL, maxRetries: 0 });

const newer: Filter = [
  "Or",
  [
    ["version", "Lt", { $ref_new: "version" }],
    ["version", "Eq", null],
  ],
];
const schema = { id: "uint", version: "uint", deleted: "bool", title: "string", n: "int" };

// Fields that the API has, but the client's types do not.
type Untyped = { create_namespace?: boolean; offset?: number };

const namespace = (name: string) => client.namespace(prefix + name);

// Writes have their own number of retries, whatever the client's setting is.
const write = (ns: Namespace, params: NamespaceWriteParams & Untyped) =>
  ns.write(params, { maxRetries: 0 });

async function rows(ns: Namespace, query: NamespaceQueryParams & Untyped = {}): Promise<Row[]> {
  const answer = await ns.query({ limit: 1000, rank_by: ["id", "asc"], ...query });
  return answer.rows ?? [];
}

async function ids(ns: Namespace, filters?: Filter, query: NamespaceQueryParams & Untyped = {}) {
  const found = await rows(ns, filters ? { filters, ...query } : query);
  return found.map((row) => row.id);
}

async function refused<E extends Error>(
  kind: abstract new (...parts: never[]) => E,
  call: () => PromiseLike<unknown>,
): Promise<E> {
  try {
    await call();
  } catch (error) {
    assert.ok(error instanceof kind, String(error));
    return error;
  }
  throw new Error(`expected ${kind.name}`);
}

async function control(method: string, path: string, body?: unknown) {
  const answer = await fetch(baseURL + path, {
    method,
    ...(body === undefined ? {} : { body: JSON.stringify(body) }),
  });
  return (await answer.json()) as { last: { path: string; status: number | null }[] };
}

const range = (end: number) => Array.from({ length: end }, (_, index) => index);

const checks: Record<string, () => Promise<void>> = {
  async upserts_by_rows_and_by_columns() {
    const ns = namespace("upserts");
    let answer = await write(ns, {
      upsert_rows: [
        { id: 1, version: 1, deleted: false, title: "one", n: -5 },
        { id: 2, version: 1, deleted: true },
      ],
      schema,
    });
    assert.deepEqual([answer.status, answer.rows_affected, answer.rows_upserted], ["OK", 2, 2]);
    const large = Number.MAX_SAFE_INTEGER;
    answer = await write(ns, {
      upsert_columns: { id: [3, large], version: [7, large], title: ["three", null] },
      schema,
      return_affected_ids: true,
      disable_backpressure: true,
    });
    assert.deepEqual(answer.upserted_ids, [3, large]);
    const found = await rows(ns, { include_attributes: true });
    assert.deepEqual(found.map((row) => row.id), [1, 2, 3, large]);
    const [first, second, , last] = found;
    assert.deepEqual([first?.["title"], first?.["n"], first?.["deleted"]], ["one", -5, false]);
    assert.ok(!("title" in second!), "null attributes are omitted");
    assert.equal(last?.["version"], large);
    // An upsert replaces the whole document.
    await write(ns, { upsert_rows: [{ id: 1, version: 2 }] });
    assert.ok(!("title" in (await rows(ns, { include_attributes: true }))[0]!));
  },

  async conditions_keep_the_newer_document() {
    const ns = namespace("conditions");
    await write(ns, { upsert_rows: [{ id: 1, version: 5 }, { id: 2, n: 1 }], schema });
    const upsert = (version: number, more: NamespaceWriteParams = {}) =>
      write(ns, {
        upsert_rows: [1, 2, 3].map((id) => ({ id, version, n: version })),
        upsert_condition: newer,
        schema,
        create_namespace: false,
        ...more,
      });
    // `version` 4 is older than that of document 1; document 2 has no version, and document 3 does
    // not exist.
    let answer = await upsert(4, { return_affected_ids: true });
    assert.deepEqual([answer.rows_upserted, answer.rows_affected], [2, 2]);
    assert.deepEqual(answer.upserted_ids, [2, 3]);
    assert.equal((await upsert(4)).rows_affected, 0, "a replay is skipped");
    assert.equal((await upsert(6)).rows_affected, 3);

    answer = await write(ns, {
      patch_rows: [{ id: 1, version: 9 }, { id: 77, version: 9 }],
      patch_condition: ["And", [["version", "Lt", { $ref_new: "version" }]]],
    });
    assert.equal(answer.rows_patched, 1);
    answer = await write(ns, {
      patch_rows: [{ id: 1, version: 9 }],
      patch_condition: ["version", "Lt", { $ref_new: "version" }],
    });
    assert.equal(answer.rows_patched, 0);
    assert.deepEqual(await ids(ns), [1, 2, 3], "a patch never creates");
    answer = await write(ns, {
      deletes: [1, 2, 3],
      delete_condition: ["Not", ["version", "Gte", 9]],
    });
    assert.equal(answer.rows_deleted, 2);
    assert.deepEqual(await ids(ns), [1]);
    // This inserts the document only if it does not exist.
    for (const expected of [1, 0]) {
      answer = await write(ns, {
        upsert_rows: [{ id: 50, version: 1 }],
        upsert_condition: ["id", "Eq", null],
      });
      assert.equal(answer.rows_upserted, expected || undefined);
    }
  },

  async patches_and_deletes() {
    const ns = namespace("patches");
    const columns = { id: [1, 2, 3], n: [1, 2, 3], title: ["a", "b", "c"] };
    await write(ns, { upsert_columns: columns, schema });
    const answer = await write(ns, { patch_columns: { id: [1, 9], n: [10, 90] } });
    assert.equal(answer.rows_patched, 1);
    await write(ns, { patch_rows: [{ id: 2, title: null }], deletes: [3] });
    const found = await rows(ns, { include_attributes: ["n", "title"] });
    assert.deepEqual(found.map((row) => [row.id, row["n"]]), [[1, 10], [2, 2]]);
    assert.equal(found[0]?.["title"], "a");
    assert.ok(!("title" in found[1]!));
  },

  async by_filter_operations() {
    const ns = namespace("byfilter");
    await write(ns, { upsert_columns: { id: range(20), n: range(20) }, schema });
    let answer = await write(ns, {
      delete_by_filter: ["n", "Gte", 15],
      delete_by_filter_allow_partial: true,
    });
    assert.deepEqual([answer.rows_deleted, answer.rows_remaining], [5, false]);
    answer = await write(ns, {
      patch_by_filter: { filters: ["n", "Lt", 3], patch: { title: "low" } },
    });
    assert.equal(answer.rows_patched, 3);
    answer = await write(ns, { delete_by_filter: ["n", "Gte", 1000] });
    assert.deepEqual([answer.rows_affected, answer.rows_deleted], [0, 0]);
    // The filter is applied first, so the upserted row stays, although it matches the filter.
    const low: Filter = ["title", "Eq", "low"];
    await write(ns, { delete_by_filter: low, upsert_rows: [{ id: 100, title: "low" }] });
    assert.deepEqual(await ids(ns, low), [100]);
    if (simulated) {
      const fault = { fault: { by_filter_rows: 5 } };
      await control("POST", "/_sim/faults", [fault, fault]);
      const most: Filter = ["n", "Gte", 3];
      await refused(Turbopuffer.BadRequestError, () => write(ns, { delete_by_filter: most }));
      answer = await write(ns, { delete_by_filter: most, delete_by_filter_allow_partial: true });
      assert.deepEqual([answer.rows_deleted, answer.rows_remaining], [5, true]);
    }
  },

  async queries_filter_order_and_aggregate() {
    const ns = namespace("queries");
    await write(ns, {
      upsert_rows: [
        { id: 1, n: 10, title: "a", tags: ["x", "y"], at: "2024-03-02", price: 5 },
        { id: 2, n: 30, title: "b", tags: ["y"], price: 9.99 },
        { id: 3, n: 20, title: "a", at: "2024-03-02T01:02:03.123456Z" },
        { id: 4, title: "b" },
      ],
      schema: { ...schema, tags: "[]string", at: "datetime", price: "float" },
    });
    const cases: [Filter, number[]][] = [
      [["n", "Eq", 10], [1]],
      [["n", "Eq", null], [4]],
      [["n", "NotEq", null], [1, 2, 3]],
      [["n", "NotEq", 10], [2, 3, 4]],
      [["n", "Lt", 20], [1, 4]],
      [["n", "Lte", 20], [1, 3, 4]],
      [["n", "Gt", 10], [2, 3]],
      [["n", "Gte", 10], [1, 2, 3]],
      [["id", "In", [1, 4, 9]], [1, 4]],
      [["title", "NotIn", ["a"]], [2, 4]],
      [["tags", "Contains", "y"], [1, 2]],
      [["tags", "NotContains", "y"], [3, 4]],
      [["tags", "ContainsAny", ["x", "z"]], [1]],
      [["at", "Gt", "2024-03-02T00:30:00Z"], [3]],
      [["Not", ["Or", [["n", "Eq", 10], ["title", "Eq", "b"]]]], [3]],
      [["And", [["id", "Gt", 1], ["title", "Eq", "a"]]], [3]],
    ];
    for (const [filters, expected] of cases) {
      assert.deepEqual(await ids(ns, filters), expected, JSON.stringify(filters));
    }
    const ranked = (query: NamespaceQueryParams & Untyped) => ids(ns, undefined, query);
    assert.deepEqual(await ranked({ rank_by: ["n", "asc"] }), [4, 1, 3, 2], "nulls first");
    assert.deepEqual(await ranked({ rank_by: ["n", "desc"] }), [2, 3, 1, 4], "nulls last");
    assert.deepEqual(await ranked({ rank_by: ["id", "desc"], limit: 2 }), [4, 3]);
    assert.deepEqual(await ranked({ limit: 2, offset: 1 }), [2, 3]);
    const row = (await rows(ns, { exclude_attributes: ["title"] }))[2]!;
    assert.ok(String(row["at"]).startsWith("2024-03-02T01:02:03.123"), String(row["at"]));
    assert.ok(!("title" in row) && row["n"] === 20);
    const eventual = await ns.query({
      rank_by: ["id", "asc"],
      top_k: 1,
      consistency: { level: "eventual" },
    });
    assert.equal(eventual.rows?.length, 1);
    assert.notEqual(eventual.performance.cache_hit_ratio, undefined);

    const all = await ns.query({ aggregate_by: { count: ["Count"], sum: ["Sum", "n"] } });
    assert.deepEqual(all.aggregations, { count: 4, sum: 60 });
    const groups = await ns.query({
      aggregate_by: { count: ["Count"] },
      group_by: ["title"],
      limit: 10,
    });
    assert.deepEqual(groups.aggregation_groups, [
      { title: "a", count: 2 },
      { title: "b", count: 2 },
    ]);
    const several = await ns.multiQuery({
      queries: [
        { rank_by: ["id", "asc"], limit: 1, include_attributes: ["n"] },
        { aggregate_by: { count: ["Count"] } },
      ],
      consistency: { level: "strong" },
    });
    assert.equal(several.results[0]?.rows?.[0]?.["n"], 10);
    assert.equal(several.results[1]?.aggregations?.["count"], 4);
  },

  async vectors_are_ranked() {
    const ns = namespace("vectors");
    for (const _ of range(2)) {
      await write(ns, {
        upsert_rows: [
          { id: 1, vector: [1, 0] },
          { id: 2, vector: [0, 1] },
        ],
        distance_metric: "cosine_distance",
        schema: { id: "uint", vector: { type: "[2]f32", ann: true } },
      });
    }
    const found = await rows(ns, {
      rank_by: ["vector", "ANN", [0.1, 1]],
      include_attributes: ["vector"],
    });
    assert.deepEqual(found.map((row) => row.id), [2, 1]);
    assert.deepEqual(found[0]?.vector, [0, 1]);
    assert.ok(found[0]?.$dist! < 0.1);
    const [first] = await rows(ns, { vector_encoding: "base64", include_attributes: ["vector"] });
    const encoded = JSON.stringify(first?.vector);
    assert.ok(encoded === '"AACAPwAAAAA="' || encoded === "[1,0]", encoded);
    const wrong: NamespaceWriteParams[] = [
      { upsert_rows: [{ id: 3 }] },
      { upsert_rows: [{ id: 3, vector: [1, 2, 3] }] },
      { patch_rows: [{ id: 1, vector: [1, 2] }] },
    ];
    for (const params of wrong) {
      await refused(Turbopuffer.BadRequestError, () => write(ns, params));
    }
  },

  async ids_have_one_kind() {
    const ns = namespace("uuids");
    const id = randomUUID();
    await write(ns, { upsert_rows: [{ id, n: 1 }], schema: { id: "uuid" } });
    assert.deepEqual(await ids(ns), [id]);
    const upsert = (ns: Namespace, id: string | number) => write(ns, { upsert_rows: [{ id }] });
    await refused(Turbopuffer.BadRequestError, () => upsert(ns, 1));
    const strings = namespace("strings");
    await upsert(strings, "x".repeat(64));
    await refused(Turbopuffer.BadRequestError, () => upsert(strings, "x".repeat(65)));
    await refused(Turbopuffer.BadRequestError, () => upsert(strings, 1));
  },

  async namespaces_are_listed_described_and_deleted() {
    const ns = namespace("life");
    assert.equal(await ns.exists(), false);
    await refused(Turbopuffer.NotFoundError, () =>
      write(ns, { upsert_rows: [{ id: 1 }], create_namespace: false }),
    );
    await write(ns, { create_namespace: true, schema });
    assert.equal(await ns.exists(), true);
    assert.deepEqual(await rows(ns), []);
    await write(ns, { upsert_rows: [{ id: 1, title: "a" }] });
    const known = await ns.schema();
    assert.deepEqual([known["id"]?.type, known["title"]?.type], ["uint", "string"]);
    assert.equal(known["title"]?.filterable, true);
    await ns.updateSchema({ schema: { title: { type: "string", filterable: false } } });
    assert.equal((await ns.schema())["title"]?.filterable, false);
    await refused(Turbopuffer.BadRequestError, () => ids(ns, ["title", "Eq", "a"]));
    const metadata = await ns.metadata();
    assert.equal(metadata.schema["version"]?.type, "uint");
    assert.ok(["up-to-date", "updating"].includes(metadata.index.status));
    await ns.hintCacheWarm();
    for (const name of ["list-a", "list-b", "list-c"]) {
      await write(namespace(name), { upsert_rows: [{ id: 1 }] });
    }
    const listed: string[] = [];
    for await (const found of client.namespaces({ prefix: `${prefix}list-`, page_size: 2 })) {
      listed.push(found.id);
    }
    assert.deepEqual(listed, ["a", "b", "c"].map((letter) => `${prefix}list-${letter}`));
    assert.equal((await ns.deleteAll()).status, "OK");
    assert.equal(await ns.exists(), false);
    await refused(Turbopuffer.NotFoundError, () => ns.deleteAll());
    await refused(Turbopuffer.NotFoundError, () => rows(ns));
    await write(ns, { upsert_rows: [{ id: "now a string" }] });
  },

  async refusals_have_their_classes() {
    const ns = namespace("errors");
    await write(ns, { upsert_rows: [{ id: 1, n: 1, title: "a" }], schema });
    const wrong: NamespaceWriteParams[] = [
      { upsert_rows: [{ id: 2 }, { id: 2 }] },
      { upsert_rows: [{ id: 2, n: 9.99 }] },
      { upsert_rows: [{ id: 2, n: "text" }] },
      { upsert_rows: [{ id: -2 }] },
      { upsert_rows: [{ id: 2, title: "x".repeat(4097) }] },
      { upsert_rows: [{ id: 2, $n: 1 }] },
      { upsert_rows: [{ id: 2 }], deletes: [2] },
      { upsert_rows: [{ id: 2 }], schema: { n: "float" } },
      { upsert_columns: { id: [2, 3], n: [1] } },
    ];
    for (const params of wrong) {
      const error = await refused(Turbopuffer.BadRequestError, () => write(ns, params));
      assert.equal((error.error as { status?: string }).status, "error");
    }
    let error: Error = await refused(Turbopuffer.BadRequestError, () =>
      write(ns, { upsert_rows: [{ id: 2, n: 9.99 }] }),
    );
    assert.match(String(error), /number cannot be represented as signed 64-bit integer/);
    assert.deepEqual(await ids(ns), [1], "a refused write changes nothing");

    const { UnprocessableEntityError } = Turbopuffer;
    error = await refused(UnprocessableEntityError, () =>
      write(ns, { upsert_rows: { id: 1 } as never }),
    );
    assert.match(String(error), /invalid type: map, expected a sequence/);
    error = await refused(UnprocessableEntityError, () =>
      rows(ns, { consistency: { level: "nonexistentvalue" as never } }),
    );
    assert.match(
      String(error),
      /unknown variant `nonexistentvalue`, expected `strong` or `eventual`/,
    );
    error = await refused(UnprocessableEntityError, () =>
      rows(ns, { consistency: "eventual" as never }),
    );
    assert.match(String(error), /invalid type: string .*eventual.*, expected struct Consistency/);
    const stranger = new Turbopuffer({ apiKey: "tpuf_wrong", baseURL, maxRetries: 0 });
    await refused(Turbopuffer.AuthenticationError, () =>
      rows(stranger.namespace(`${prefix}errors`)),
    );
  },

  async gzip_bodies_are_accepted() {
    const compressing = new Turbopuffer({ apiKey, baseURL, maxRetries: 0, compression: true });
    const ns = compressing.namespace(`${prefix}gzip`);
    await write(ns, { upsert_columns: { id: range(1000), title: Array(1000).fill("same") } });
    const answer = await ns.query({ aggregate_by: { count: ["Count"] } });
    assert.equal(answer.aggregations?.["count"], 1000);
  },
};

if (simulated) {
  checks["faults_are_seen_and_retried"] = async () => {
    const ns = namespace("faults");
    const path = `/v2/namespaces/${prefix}faults`;
    const order = (fault: object) =>
      control("POST", "/_sim/faults", [{ match: { method: "POST", path_prefix: path }, fault }]);
    const upsert = (id: number) => write(ns, { upsert_rows: [{ id }] });
    await write(ns, { upsert_rows: [{ id: 1, version: 1 }], schema });
    const limited = { status: 429, retry_after_s: 1 };

    await order(limited);
    await refused(Turbopuffer.RateLimitError, () => upsert(2));
    assert.deepEqual(await ids(ns), [1]);

    await order(limited);
    const started = performance.now();
    await ns.write({ upsert_rows: [{ id: 2 }] }, { maxRetries: 2 });
    assert.ok(performance.now() - started >= 900, "retry-after is honoured");

    await order({ drop_after_apply: true });
    await refused(Turbopuffer.APIConnectionError, () => upsert(3));
    assert.deepEqual(await ids(ns), [1, 2, 3], "the dropped write was applied");

    await order({ reset: true });
    await refused(Turbopuffer.APIConnectionError, () => upsert(4));
    await order({ status: 503 });
    await refused(Turbopuffer.InternalServerError, () => upsert(4));
    assert.deepEqual(await ids(ns), [1, 2, 3]);

    const { last } = await control("GET", "/_sim/requests");
    const statuses = last.filter((request) => request.path === path).map((r) => r.status);
    assert.deepEqual(statuses, [200, 429, 429, 200, null, null, 503]);
  };
}

try {
  for (const [name, check] of Object.entries(checks)) {
    await check();
    console.log("ok", name);
  }
} finally {
  for await (const found of client.namespaces({ prefix })) {
    await client.namespace(found.id).deleteAll();
  }
}
