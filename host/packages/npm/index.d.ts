/**
 * An exact value.
 *
 * 64-bit integers are `bigint`, and `bytea` is a `Uint8Array`. `numeric`, dates and times are
 * strings, because `number` and `Date` would round them. In `jsonb`, a number that would lose
 * digits is a `bigint` if it is an integer, and a decimal string otherwise.
 */
export type Value = null | boolean | number | bigint | string | Uint8Array | Value[] | { [key: string]: Value };

/** Values by column name. */
export type Row = Record<string, Value>;

/** A row that was added or removed. Within a view and timestamp, removals come first. */
export interface Change<R = Row> {
  /** The name that was passed to `subscribe`, or "query". */
  view: string;
  /** Materialize's logical time, in milliseconds since the epoch. */
  timestamp: bigint;
  /** The number of copies added, or removed if negative. With a key, 1 puts and -1 deletes. */
  diff: number;
  row: R;
}

/**
 * The changes of complete timestamps, or one part of them.
 *
 * `JSON.stringify` accepts a batch and its `changes`, and prints each `bigint`, NaN and infinity as a string.
 */
export interface Batch<R = Row> {
  /** Whether this is a first part, which cancels any parts since the last token. */
  first: boolean;
  /** The views to clear before applying the changes. */
  replace: string[];
  changes: Change<R>[];
  /** On a last part: all changes before this time have been delivered. */
  frontier: bigint | null;
  /** On a last part: the value for `resume` that continues after this batch. */
  token: string | null;
}

/** The key columns of all views, or an object with those of each view. */
export type Key = string | readonly string[] | Readonly<Record<string, string | readonly string[]>>;

export interface SubscribeOptions {
  /** Tables, sources or views, which are read at the same timestamps. */
  views?: string | readonly string[];
  /** A SELECT statement, instead of `views`. */
  query?: string;
  /** The URL of Materialize. The default is MATERIALIZE_URL. */
  url?: string;
  /** The password, if the URL has none. Neither appears on a command line. */
  password?: string;
  /** The cluster that runs the subscription. */
  cluster?: string;
  /** The columns that identify a row, to get puts and deletes. */
  key?: Key;
  /** The token of the last batch that was applied. */
  resume?: string | null;
  /** The time to stop before, in milliseconds since the epoch. */
  upTo?: bigint | number;
  /** The milliseconds between batches while nothing changes. */
  idleInterval?: number;
  /** Whether to wait out any outage, even one before the first connection. */
  retryForever?: boolean;
  /** Ends the program, and makes the loop throw the signal's reason. */
  signal?: AbortSignal;
}

/** A failed subscription. */
export class SubscribeError extends Error {
  constructor(code: string, message: string);
  /** One of mz-wasm-sink's error codes, or "program" if the program could not start or ended unexpectedly. */
  readonly code: string;
  /** For the `key-violation` of a {@link LiveView}, the view that has the duplicated key. */
  readonly view?: string;
  /** The duplicated key, as in {@link RowChange}. */
  readonly key?: Value;
}

/**
 * Subscribes to views or a query. Failures throw {@link SubscribeError}, and warnings go to stderr.
 *
 * The program starts with the loop, and ends when the loop is left. `R` is not checked at run time.
 */
export function subscribe<R = Row>(options: SubscribeOptions): AsyncGenerator<Batch<R>, void, undefined>;
export function subscribe<R = Row>(
  views: string | readonly string[],
  options?: Omit<SubscribeOptions, 'views' | 'query'>,
): AsyncGenerator<Batch<R>, void, undefined>;

export interface LiveViewOptions extends Pick<SubscribeOptions, 'views' | 'query' | 'url' | 'password' | 'cluster'> {
  /** The columns that identify a row. */
  key: Key;
  /** With "wait", a duplicated key does not end the live view: it serves its last rows until every key is unique. */
  onDuplicateKey?: 'error' | 'wait';
  /** The milliseconds between updates of `staleness` while nothing changes. The default is 1000. */
  idleInterval?: number;
}

/** The net change of one key. `JSON.stringify` accepts it and its rows, and prints `bytea` in base64. */
export interface RowChange<R = Row> {
  /** The name that was passed to `LiveView`, or "query". */
  readonly view: string;
  /** The value of the key column, or an array if there are several. */
  readonly key: Value;
  /** `null` for an insert. */
  readonly before: Readonly<R> | null;
  /** `null` for a delete. */
  readonly after: Readonly<R> | null;
}

/**
 * The rows of views or of a query by key, which are kept current until `close`.
 *
 * Between two `await`s, readers see all views at one complete timestamp. It retries without end during
 * an outage, and serves the last rows meanwhile. After any other failure, its methods throw that
 * {@link SubscribeError}. `R` is not checked at run time.
 */
export class LiveView<R = Row> {
  constructor(options: LiveViewOptions);
  constructor(views: string | readonly string[], options: Omit<LiveViewOptions, 'views' | 'query'>);
  /** The rows include all changes before this time. It is `null` before the first snapshot. */
  readonly frontier: bigint | null;
  /** The milliseconds from `frontier` to now, or `Infinity` whenever a read would throw. */
  readonly staleness: number;
  /** The `key-violation` that the live view is waiting out, or `null`. */
  readonly keyViolation: SubscribeError | null;
  /** Waits for the first snapshot. An abort throws the signal's reason, and leaves the live view running. */
  wait(options?: { signal?: AbortSignal }): Promise<void>;
  /**
   * Returns the row with this key, which is an array if it has several columns. For an integer column,
   * `7`, `7n` and `'7'` are the same key. Throws a `TypeError` for a wrong number of values, or a value
   * of another type than its column's.
   */
  get(view: string, key: Value): Readonly<R> | undefined;
  /** Returns all rows of a view, in no particular order. */
  rows(view: string): Readonly<R>[];
  /**
   * Yields all current rows as inserts, and then the changes from one complete timestamp to a later one.
   * For a slow consumer, the changes of each key are merged. Deletes come first. An abort throws the signal's reason.
   */
  watch(options?: { signal?: AbortSignal }): AsyncGenerator<RowChange<R>[], void, undefined>;
  /** Ends the program and every watch. The last rows stay readable. */
  close(): Promise<void>;
}

/** Returns the path in MZ_WASM_SINK_PROGRAM, or else that of the package's program. Throws if it is missing. */
export function findProgram(): string;
