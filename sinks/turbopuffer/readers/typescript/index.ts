/** Searches what the turbopuffer sink of mz-wasm-sink writes, through the official client. */

import type {
  Filter,
  NamespaceMultiQueryParams,
  NamespaceMultiQueryResponse,
  NamespaceQueryParams,
  Row,
  Turbopuffer as Client,
} from "@turbopuffer/turbopuffer";

/** A number must be a safe integer. */
export type Tenant = string | number | bigint;

/** The rows or aggregations of one query. */
export type Result = NamespaceMultiQueryResponse.Result;

/** The official client's parameters, with a tenant instead of a namespace. */
export type Params<T> = Omit<T, "namespace"> & { tenant?: Tenant };

export interface ReaderOptions {
  controlNamespace: string;
  sinkId: string;
  /** Required if the sink has several views. */
  view?: string;
  /** 60 by default. Keep it below the sink's `retired_grace`. */
  cacheSeconds?: number;
}

export class ReaderError extends Error {
  override readonly name = "ReaderError";
  readonly code: "not-ready" | "wrong-layout" | "invalid-tenant" | "no-namespace" | "changing";

  constructor(code: ReaderError["code"], message: string) {
    super(message);
    this.code = code;
  }
}

interface Snapshot {
  name: string;
  hasTenants: boolean;
  tenantType: string;
  expiresAt: number;
}

const MAX_ID_BYTES = 64;
const MAX_ATTEMPTS = 5;
const CHANGING = "the sink keeps switching to new snapshots; try again";

/** Returns the suffix of a tenant's namespace. The type is text, char, integer or uuid. */
export async function tenantDigest(tenant: Tenant, tenantType: string = "text"): Promise<string> {
  // A rounded number or a replaced surrogate would name another tenant.
  const isExact =
    typeof tenant === "string"
      ? !/\p{Surrogate}/u.test(tenant)
      : typeof tenant === "bigint" || Number.isSafeInteger(tenant);
  if (!isExact) throw new TypeError("a tenant must be a well-formed string, a safe integer or a bigint");
  return hexDigest(canonical(String(tenant), tenantType), 32);
}

/** Spells a value as the sink does. Any other spelling would look like an empty tenant. */
function canonical(text: string, tenantType: string): string {
  if (tenantType === "text") return text;
  if (tenantType === "char") return text.replace(/(?<! ) +$/, "");
  if (tenantType === "integer" && /^[+-]?\d{1,64}$/.test(text)) return String(BigInt(text));
  const digits = text.replace(/[{}-]/g, "").toLowerCase();
  if (tenantType === "uuid" && /^[\da-f]{32}$/.test(digits)) {
    return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
  throw new ReaderError("invalid-tenant", `\`tenant\` is not a valid ${tenantType}`);
}

/** Queries the live documents of one view. */
export class Reader {
  readonly #client: Client;
  readonly #options: ReaderOptions;
  readonly #pointer: string;
  #snapshot?: Snapshot;

  constructor(client: Client, options: ReaderOptions) {
    this.#client = client;
    this.#options = options;
    this.#pointer = options.view ? `active-${options.view.replace(/[^\w.-]/gu, "-")}` : "active";
  }

  /** Like `Namespace.query`. */
  async query({ tenant, ...params }: Params<NamespaceQueryParams>): Promise<Result> {
    const found = await this.#run(tenant, (namespace) =>
      this.#client.namespace(namespace).query({ ...live(params), namespace }),
    );
    return found ?? empty(params);
  }

  /** Like `Namespace.multiQuery`, but returns only its results. */
  async multiQuery({ tenant, ...params }: Params<NamespaceMultiQueryParams>): Promise<Result[]> {
    const queries = params.queries.map(live);
    const found = await this.#run(tenant, (namespace) =>
      this.#client.namespace(namespace).multiQuery({ ...params, queries, namespace }),
    );
    return found?.results ?? (params.rerank_by ? [empty({})] : queries.map(empty));
  }

  /** Returns undefined for a tenant that has no namespace. */
  async #run<T>(tenant: Tenant | undefined, request: (name: string) => Promise<T>): Promise<T | undefined> {
    let mustExist: string | undefined;
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const { name: active, tenantType } = await this.#active(tenant !== undefined);
      const digest = tenant === undefined ? "" : await tenantDigest(tenant, tenantType);
      const name = digest ? `${active}-${digest}` : active;
      const found = await request(name).catch(ignoreNotFound);
      if (found) return found;
      // One query reads them all, because a replaced snapshot loses its registrations.
      const [control, header, registration] = await this.#documents(active, digest);
      if (this.#activeName(control) !== active) {
        this.#snapshot = undefined;
      } else if (header?.template && !registration?.created) {
        return undefined;
      } else if (mustExist === name) {
        throw new ReaderError("no-namespace", `namespace \`${name}\` was deleted`);
      } else {
        // The sink may have created it since the request.
        mustExist = name;
      }
    }
    throw new ReaderError("changing", CHANGING);
  }

  async #active(hasTenants: boolean): Promise<Snapshot> {
    const [cached, now] = [this.#snapshot, performance.now()];
    if (cached && now < cached.expiresAt && cached.hasTenants === hasTenants) return cached;
    const { sinkId, cacheSeconds = 60 } = this.#options;
    let name = "";
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const [control, header] = await this.#documents(name, "");
      const active = this.#activeName(control);
      if (typeof active !== "string") {
        throw new ReaderError(
          "not-ready",
          `sink \`${sinkId}\` has no \`${this.#pointer}\` namespace: wait for its first snapshot, ` +
            "or check `controlNamespace`, `sinkId` and `view`",
        );
      }
      if (active !== name && control?.has_tenants) {
        name = active;
        continue;
      }
      if (hasTenants !== (header !== undefined)) {
        const advice = hasTenants ? "one namespace: omit" : "a namespace per tenant: pass";
        throw new ReaderError("wrong-layout", `sink \`${sinkId}\` has ${advice} \`tenant\``);
      }
      const tenantType = String(header?.tenant_type ?? "text");
      this.#snapshot = { name: active, hasTenants, tenantType, expiresAt: now + cacheSeconds * 1000 };
      return this.#snapshot;
    }
    throw new ReaderError("changing", CHANGING);
  }

  /** A sink with one view has only `active`, and its checkpoint names that view. */
  #activeName(control: Row | undefined): unknown {
    const name = control?.[this.#pointer];
    return name ?? (isOnlyView(this.#options.view, control?.checkpoint) ? control?.active : undefined);
  }

  /** The control documents of the sink, of a snapshot, and of a tenant in that snapshot. */
  async #documents(snapshot: string, digest: string): Promise<(Row | undefined)[]> {
    const { controlNamespace, sinkId } = this.#options;
    const [sink, prefix] = [await hexDigest(sinkId, 20), await hexDigest(snapshot, 20)];
    const ids = [await controlId(sinkId), `snapshot/${sink}/${prefix}`, `tenant/${prefix}/${digest}`];
    const found = await this.#client
      .namespace(controlNamespace)
      .query({ rank_by: ["id", "asc"], filters: ["id", "In", ids], limit: ids.length, include_attributes: true })
      .catch(ignoreNotFound);
    return ids.map((id) => found?.rows?.find((row) => row.id === id));
  }
}

function isOnlyView(view: string | undefined, checkpoint: unknown): boolean {
  try {
    const { views } = JSON.parse(String(checkpoint)) as { views: { name: string }[] };
    return views.length === 1 && views[0]?.name === view;
  } catch {
    return false;
  }
}

async function sha256(text: string): Promise<Uint8Array> {
  return new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text)));
}

async function hexDigest(text: string, digits: number): Promise<string> {
  const pairs = Array.from(await sha256(text), (byte) => byte.toString(16).padStart(2, "0"));
  return pairs.join("").slice(0, digits);
}

async function controlId(sinkId: string): Promise<string> {
  if (new TextEncoder().encode(sinkId).length <= MAX_ID_BYTES && !sinkId.startsWith("sha256:")) return sinkId;
  const base64 = btoa(String.fromCharCode(...(await sha256(sinkId))));
  return `sha256:${base64.replaceAll("+", "-").replaceAll("/", "_").replace("=", "")}`;
}

/** Checks the status and not the class, because an application can load two copies of the client. */
function ignoreNotFound(error: unknown): undefined {
  if (!(error instanceof Error && "status" in error && error.status === 404)) throw error;
}

function live<T extends { filters?: Filter }>(query: T): T {
  const filter: Filter = ["deleted", "Eq", false];
  return { ...query, filters: query.filters ? ["And", [filter, query.filters]] : filter };
}

function empty(query: { aggregate_by?: object; group_by?: unknown[] }): Result {
  if (query.group_by?.length) return { aggregation_groups: [] };
  if (!query.aggregate_by) return { rows: [] };
  // The service omits the other aggregates if there are no values.
  const totals = Object.entries(query.aggregate_by).filter(([, [name]]) => name === "Count" || name === "Sum");
  return { aggregations: Object.fromEntries(totals.map(([label]) => [label, 0])) };
}
