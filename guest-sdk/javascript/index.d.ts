export * from './types/define.js';

/** What a sink promises about its target. */
export type Guarantee =
  /** Data and checkpoint commit in one transaction: exactly-once state. */
  | 'transactional'
  /** Writes are idempotent by key, and the checkpoint is written last. */
  | 'convergent'
  /** For events: the effects come first, then the checkpoint. */
  | 'at-least-once';

export interface Description {
  /** A short name in lower case. */
  name: string;
  version: string;
  guarantee: Guarantee;
  /** `upsert`: new rows and deletions by key. `diff`: rows with positive or negative multiplicity. */
  envelope: 'upsert' | 'diff';
  /** Whether the sink wants only the last change of each key in a batch (upsert envelope). */
  netted?: boolean;
  /** JSON Schema of the settings. The host checks them. Without a schema, there are no settings. */
  config?: object;
}

export type ColumnType =
  | 'boolean'
  | 'int16'
  | 'int32'
  | 'int64'
  | 'uint16'
  | 'uint32'
  | 'uint64'
  | 'float32'
  | 'float64'
  | 'numeric'
  | 'text'
  | 'bytes'
  | 'uuid'
  | 'json'
  | 'date'
  | 'time'
  | 'timestamp'
  | 'timestamp-tz'
  | 'interval'
  | 'mz-timestamp'
  /** Arrays, lists, maps, ranges and so on; `sqlType` has the name of the type. */
  | 'other';

/** A type with those of its elements. An array has any number of dimensions. */
export type ValueType =
  | ColumnType
  | { array: ValueType }
  | { list: ValueType }
  | { map: ValueType }
  | { record: [string, ValueType][] };

export interface Column {
  name: string;
  type: ColumnType;
  nullable: boolean;
  /** The scale of a `numeric`, if its type has a fixed one. */
  scale?: number;
  sqlType?: string;
  /** Present if the sink gets typed values. */
  valueType?: ValueType;
}

/** One subscribed object. */
export interface View {
  name: string;
  columns: Column[];
  /** Names of the key columns; empty when there is no key. */
  key: string[];
}

export interface Context<Config = Record<string, unknown>> {
  /** The name under which this deployment's checkpoint is stored in the target. */
  sinkId: string;
  /** The sink's own settings. They are valid for the schema that `describe` returns. */
  config: Config;
  views: View[];
}

type Awaitable<T> = T | Promise<T>;

/**
 * The interface that a sink implements, as an object or a class. It is the default export of
 * `src/sink.js`.
 */
export interface Sink<Config = Record<string, unknown>> {
  /** Describes the sink. Called when the sink is loaded, without a host. */
  describe(): Description;
  /**
   * Prepares the target and returns the stored checkpoint, if any. Called again after a failure.
   */
  open(context: Context<Config>): Awaitable<string | undefined>;
  /** Reads the checkpoint back from the target. It must see the latest commit. */
  checkpoint(): Awaitable<string | undefined>;
  /**
   * Writes the batch and replaces the checkpoint `expected` (undefined: there is none) by `next`.
   * Throws `conflict` when another checkpoint is stored. A batch may have no rows.
   */
  write(batch: Batch, expected: string | undefined, next: string): Awaitable<void>;
  /** Called once when the sink is stopped normally. */
  close?(): Awaitable<void>;
  /**
   * For the export `read-back`: returns at most `max` stored rows of a view, in any order. `after` is
   * the `next` of the previous page.
   */
  readBack?(view: View, after: string | undefined, max: number): Awaitable<Page>;
  /** For the export `retirement`: names what `retire` removes, such as `table orders`. */
  belongings?(): Awaitable<string[]>;
  /**
   * For the export `retirement`: removes the data, unless `keepData` is true, and then the checkpoint
   * `expected`. Called again after a failure.
   */
  retire?(expected: string, keepData: boolean): Awaitable<void>;
  /**
   * For the export `maintenance`: does a bounded amount of housekeeping. Called between writes, with
   * the committed frontier. Readers must not depend on it.
   */
  maintain?(committed: bigint): Awaitable<void>;
}

/** Rows that were read back from the target. */
export interface Page {
  /** The rows by column name, or their JSON array. Columns that they lack are not compared. */
  rows: object[] | string;
  /** Where the next page begins; absent after the last one. */
  next?: string | null;
}

/**
 * A row's values by column name. Integers of 64 bits are text, or BigInt if `bigint` was set.
 * Smaller integers and floats are numbers, and -0, NaN and infinities are kept. Everything else is
 * text as Materialize writes it, `numeric` included.
 */
export type Row = Record<string, string | number | bigint | boolean | null>;

/**
 * With typed values, containers and `jsonb` are arrays and objects, and `bytea` is a `Uint8Array`. Times
 * are RFC 3339 strings, because a `Date` has no microseconds. A number in `jsonb` that a double would
 * round is a `Number` object, which `String` and `JSON.stringify` write exactly.
 */
export type TypedValue = Row[string] | Uint8Array | TypedValue[] | { [name: string]: TypedValue };

/** A row of a sink that declares `mz:typed-values`: use `batch.changes<TypedRow>()`. */
export type TypedRow = Record<string, TypedValue>;

/** One change of one row. */
export interface Change<Values = Row> {
  /** `delete`: the row was deleted, and only its key columns have values (upsert envelope). */
  readonly op: 'put' | 'delete';
  readonly view: View;
  readonly row: Values;
  /** The row as JSON, exactly as the host wrote it. */
  readonly json: string;
  /** Length of `json` in bytes. */
  readonly size: number;
  /** Values of the key columns as Materialize writes them. */
  readonly key: (string | null)[];
  /** `key` as JSON. The text is the same in every language's SDK. */
  readonly keyText: string;
  /** Materialize timestamp in milliseconds. */
  readonly time: bigint;
  /** Position among the rows of the same view and timestamp. */
  readonly ordinal: number;
  /** Multiplicity (diff envelope), otherwise 1. */
  readonly count: bigint;
  /** Position in the batch. */
  readonly position: number;
  /**
   * Identifies this change, and is the same when the change is sent again. A target can use it to
   * recognise duplicates.
   */
  readonly idempotencyKey: string;
  /** Identifies the changed key. All changes of the same key have the same value. */
  readonly correlationKey: string;
}

export interface PullOptions {
  /**
   * The maximum size of the JSON that is pulled at once, in bytes. A single larger row is still
   * returned. The default is 1 MiB.
   */
  bytes?: number;
  /** Whether integers of 64 bits are returned as BigInt. */
  bigint?: boolean;
}

/**
 * The rows of one `write`: all changes in `[lower, upper)`. It cannot be used after `write`
 * returns.
 */
export interface Batch extends Iterable<Change> {
  readonly lower: bigint;
  /** The committed frontier after this batch. */
  readonly upper: bigint;
  /** The committed frontier before this batch; undefined before the first commit. */
  readonly committed: bigint | undefined;
  readonly generation: bigint;
  readonly epoch: bigint;
  readonly rows: number;
  /**
   * The views for which this batch is a complete snapshot. Replace the rows that the target has for
   * them. For an at-least-once sink, a snapshot may also contain deletes.
   */
  readonly snapshotOf: View[];
  /**
   * The views whose rows are a resync: the net difference between what was delivered and the view's
   * current contents, after a gap in its history. Apply them as ordinary changes. The SDK always
   * sets it; it is optional so that test doubles may omit it.
   */
  readonly resyncOf?: View[];
  /** Returns the changes one by one. */
  changes<Values = Row>(options?: PullOptions): Iterable<Change<Values>>;
  /**
   * Returns the changes in pieces, for example one for each request. All changes of a piece are of
   * one view.
   */
  chunks<Values = Row>(options?: PullOptions): Iterable<Change<Values>[]>;
  /** The SHA-256 of a text without line breaks, in hex. The host computes it much faster. */
  digest(text: string): string;
  /** The same for several texts, in one call of the host. */
  digests(texts: string[]): string[];
  /**
   * An opaque name for the history that a view's rows come from; undefined if there is no such view.
   * It changes when another object takes the view's name, so include it in idempotency keys of your
   * own.
   */
  origin(view: View): string | undefined;
  /** Goes back to the first row. */
  rewind(): void;
  /**
   * Reports that the receiver has accepted `count` consecutive changes, from `change` on. If the host
   * skips the batch after its retries, only the others become dead letters.
   */
  acknowledge?(change: Change, count?: number): void;
  /** Rejects one row; the rest may still be committed. Neither text may contain a row value. */
  reject(change: Change<any>, category: string, message: string): void;
}

export interface FailureOptions {
  /** What the operator should do. The host shows it as `help:`, so it must not quote the target. */
  remedy?: string;
  /** How long the target asked the client to wait. */
  retryAfterMs?: number;
  cause?: unknown;
}

/**
 * An error that tells the host how the sink failed. Anything else that `write` throws counts as
 * `unknown`.
 */
export class SinkError extends Error {
  readonly kind: 'retryable' | 'permanent' | 'unknown' | 'conflict';
  readonly code: string;
  readonly remedy?: string;
  readonly retryAfterMs?: number;
  /** For a conflict: the checkpoint that was stored. */
  readonly found?: string;
}

/** Nothing was committed, and a retry may succeed. */
export function retryable(code: string, message: string, options?: FailureOptions): SinkError;
/** Nothing was committed, and a retry cannot succeed: the host stops. */
export function permanent(code: string, message: string, options?: FailureOptions): SinkError;
/** The batch may have been committed: the host reads the checkpoint back. */
export function unknown(code: string, message: string, options?: FailureOptions): SinkError;
/** The stored checkpoint is not the expected one. `found` is undefined when there is none. */
export function conflict(found: string | undefined): SinkError;

export interface HttpRequest {
  /** The default is `GET`. */
  method?: string;
  url: string | URL;
  /**
   * `authorization: Bearer {{secret:NAME}}`, or the header that the operator has set for this
   * secret, gets its value when the host sends the request. `{{sign:NAME}}` stands for the signature
   * by a rule of the operator.
   */
  headers?: Record<string, string> | Iterable<[string, string]>;
  body?: string | ArrayBuffer | ArrayBufferView;
  /** A value to send as JSON, instead of `body`. */
  json?: unknown;
  timeoutMs?: number;
}

export interface Answer {
  readonly status: number;
  readonly ok: boolean;
  readonly headers: [string, string][];
  readonly bytes: Uint8Array;
  /** The first header with that name, in upper or lower case. */
  header(name: string): string | undefined;
  text(): string;
  json(): any;
  /** How long the server asked the client to wait. */
  readonly retryAfterMs: number | undefined;
  /**
   * Returns the answer itself when the status is 2xx or one of these. Otherwise throws the error
   * for that status.
   */
  expect(...statuses: number[]): Answer;
}

/**
 * HTTP requests to hosts that the operator granted. When there is no answer, a `SinkError` is
 * thrown: `retryable` if the request certainly did not arrive, `unknown` if it may have arrived.
 */
export namespace http {
  /** Sends a request and waits for its answer. */
  function send(request: HttpRequest): Answer;
  /** Starts a request. Several may be in flight. Call `wait` once for each. */
  function start(request: HttpRequest): { wait(): Answer };
  /** Sends all requests, at most `inFlight` at the same time, and returns the answers in order. */
  function sendAll(requests: Iterable<HttpRequest>, inFlight?: number): Iterable<Answer>;
}

/** The part of an AWS SDK v3 client's configuration that `awsSigning` returns. */
export interface AwsClientOptions {
  credentials: { accessKeyId: string; secretAccessKey: string };
  signer: { sign<Request extends { headers: Record<string, string> }>(request: Request): Promise<Request> };
}

/**
 * Makes an AWS SDK v3 client ask the host to sign its requests with the rule `[signing.NAME]`:
 * `new S3Client({ region, ...awsSigning('NAME') })`.
 */
export function awsSigning(rule: string): AwsClientOptions;

/**
 * Compare-and-set over HTTP, for servers with `ETag` and `If-Match`. Each change names the version
 * that the last answer had. If somebody else has changed the target since then, nothing is changed
 * and an `unknown` error is thrown. The host then reads the checkpoint back to find out who it was.
 */
export class VersionedStore {
  constructor(url: string, options?: { headers?: Record<string, string> });
  /** Reads `url + path`. A status of 404 is returned, not thrown. */
  read(path?: string): Answer;
  change(method: string, path: string, request: Omit<HttpRequest, 'method' | 'url'>): Answer;
}

/**
 * A parameter of a statement. PostgreSQL reads it as the type that the statement needs there, so a
 * text fits every type: `2026-01-31` for a date, `{1,2}` for an array. Only bytes are always a
 * `bytea`.
 */
export type Param = null | boolean | number | bigint | string | Uint8Array;

export interface Statement {
  /** `$1` stands for the first parameter. */
  sql: string;
  params?: Param[];
}

/** What a statement has done. */
export interface Outcome {
  /** Rows that were inserted, updated, deleted or selected. */
  affected: number;
  /**
   * The rows that it returned. Integers are BigInt. Cast columns of other types than boolean,
   * integers, floats, text, json and bytea to text.
   */
  rows: (null | boolean | number | bigint | string | Uint8Array)[][];
}

/** Why the server refused a statement: the `cause` of the `SinkError`. */
export interface Refusal {
  /** SQLSTATE, such as `23505` for a row that is there already. */
  code: string;
  /** The server's text, without values that it quotes from rows. */
  message: string;
  /** What the refusal is about, where the server says it. */
  table?: string;
  column?: string;
  constraint?: string;
}

/** A transaction. After a refusal, only `ROLLBACK TO` a savepoint can go on with it. */
export interface Transaction {
  /** Runs one statement. */
  run(sql: string, params?: Param[]): Outcome;
  /**
   * Runs statements one after another. They are sent together, so that they take one round trip
   * for each MiB. A generator may make them on the way.
   */
  runAll(statements: Iterable<Statement>): Outcome[];
  /**
   * Runs a `COPY ... FROM STDIN` with this data, whose pieces may end anywhere. Returns the number
   * of rows.
   */
  copyIn(sql: string, pieces: string | Uint8Array | Iterable<string | Uint8Array>): number;
}

/**
 * PostgreSQL, over connections that the operator has named in the configuration. Errors are
 * `SinkError`s. A refusal of the server has the code `sqlstate-...` and a `Refusal` as its `cause`.
 */
export namespace postgres {
  /** Runs one statement outside of a transaction. */
  function run(connection: string, sql: string, params?: Param[]): Outcome;
  /**
   * Runs a function in a transaction, and commits it. When the function throws, the transaction is
   * rolled back. The function cannot be async.
   */
  function transaction<T>(connection: string, write: (transaction: Transaction) => T): T;
  /** Quotes a name for SQL; with several, `"schema"."table"`. Throws if PostgreSQL would cut it. */
  function identifier(...names: string[]): string;
}

/**
 * A table with one row for each sink: its checkpoint, the `frontier` in Materialize's time up to
 * which its data is there, and `committed_at`. It is in the database that has the data, so that both
 * commit together: each batch is there exactly once, whatever breaks.
 */
export class CheckpointTable {
  /** The default for `table` is `mz_wasm_sink`, and for `schema` the first one on the search path. */
  constructor(connection: string, sinkId: string, options?: { schema?: string; table?: string });
  /** Creates the table if it is missing, and returns the stored checkpoint. */
  open(): string | undefined;
  /** Returns the stored checkpoint. */
  read(): string | undefined;
  /**
   * Runs a function in a transaction that replaces the checkpoint, and commits it. Throws `conflict`
   * if the stored one is not the expected one. The rest is as for `postgres.transaction`. This takes
   * no round trip of its own.
   */
  transaction<T>(
    batch: Batch,
    expected: string | undefined,
    next: string,
    write: (transaction: Transaction) => T,
  ): T;
}

export type RedisArgument = string | number | bigint | Uint8Array;

/** The name of a command, then its arguments. */
export type RedisCommand = readonly RedisArgument[];

/** Integers are BigInt. A status, such as `OK`, is a string like any other. */
export type RedisReply = null | bigint | string | Uint8Array | redis.ErrorReply | RedisReply[];

export interface RedisOptions {
  /** Whether strings are returned as `Uint8Array`. Otherwise, invalid UTF-8 in them is replaced. */
  bytes?: boolean;
  /** With `false`, error replies are returned instead of thrown. Those in arrays always are. */
  throwOnError?: boolean;
}

/**
 * Redis and Valkey, over connections that the operator has named in the configuration. Errors are
 * `SinkError`s. In a cluster, each command goes to the primary of its first key, and only the commands
 * for one slot keep their order. SCAN covers all primaries, so treat its cursor as an opaque string.
 */
export namespace redis {
  /** Runs one command. */
  function command(connection: string, command: RedisCommand, options?: RedisOptions): RedisReply;
  /**
   * Sends the commands together, and returns one reply for each. An error reply does not stop later
   * commands. The first one is thrown.
   */
  function pipeline(
    connection: string,
    commands: Iterable<RedisCommand>,
    options?: RedisOptions,
  ): RedisReply[];
  /**
   * The same between MULTI and EXEC. If the server refuses to queue a command, none is run and each
   * reply is an error. Nothing is rolled back.
   */
  function transaction(
    connection: string,
    commands: Iterable<RedisCommand>,
    options?: RedisOptions,
  ): RedisReply[];
  /** Whether it is a cluster, where the keys of a script or a transaction must be in one slot. */
  function isCluster(connection: string): boolean;
  /** Declares the ACL rules that the sink needs, such as `~user:*` and `+set`, for `check` to print. */
  function declareAcl(connection: string, rules: Iterable<string>): void;

  /** An error reply. It is the `cause` of the `SinkError` that is thrown for it. */
  class ErrorReply {
    constructor(message: string);
    /** The first word of the message, such as `WRONGTYPE`. */
    readonly code: string;
    /** The server's text, without the keys and arguments that it quotes. */
    readonly message: string;
    /** Retryable during a restart, a failover or a lack of memory, and otherwise permanent. */
    toSinkError(): SinkError;
  }
}

type LogLine = (message: string, fields?: Record<string, unknown>) => void;

/** Log lines. They must never contain row values or secrets. */
export namespace log {
  const trace: LogLine;
  const debug: LogLine;
  const info: LogLine;
  const warn: LogLine;
  const error: LogLine;
}

export namespace clock {
  /** Milliseconds since the Unix epoch. */
  function now(): number;
  /** Nanoseconds since an arbitrary start. The value never decreases. */
  function monotonic(): bigint;
  /**
   * Waits, and the other requests that were started go on. This is for short pauses in the middle of
   * a batch, for example when the target wants fewer requests. For longer ones, throw `retryable`
   * with `retryAfterMs`. The time counts for the limits of the call.
   */
  function sleep(milliseconds: number): void;
}

export namespace random {
  /** At most 65536 bytes at once. */
  function bytes(length: number): Uint8Array;
}
