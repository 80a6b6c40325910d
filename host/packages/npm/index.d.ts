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

/** The changes of complete timestamps, or one part of them. */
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
  key?: string | readonly string[];
  /** The token of the last batch that was applied. */
  resume?: string | null;
  /** The time to stop before, in milliseconds since the epoch. */
  upTo?: bigint | number;
  /** The milliseconds between batches while nothing changes. */
  idleInterval?: number;
  /** Ends the program, and makes the loop throw the signal's reason. */
  signal?: AbortSignal;
}

/** A failed subscription. */
export class SubscribeError extends Error {
  constructor(code: string, message: string);
  /** One of mz-wasm-sink's error codes, or "program" if the program could not start or ended unexpectedly. */
  readonly code: string;
}

/**
 * Subscribes to views or a query. Failures throw {@link SubscribeError}, and warnings go to stderr.
 *
 * The program starts with the loop, and ends when the loop is left. `R` is not checked at run time.
 */
export function subscribe<R = Row>(options: SubscribeOptions): AsyncGenerator<Batch<R>, void, undefined>;

/** Returns the path in MZ_WASM_SINK_PROGRAM, or else that of the bundled program. */
export function findProgram(): string;
