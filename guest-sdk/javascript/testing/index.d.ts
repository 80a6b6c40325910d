import type { ColumnType, Outcome, RedisReply, Refusal, Sink, ValueType } from '../index.js';

/** `{ name: 'items', key: ['id'], columns: { id: 'int64', price: 'numeric' } }` */
export interface TestView<Type = ColumnType> {
  name: string;
  key?: string[];
  columns: Record<string, Type>;
}

type Values = Record<string, unknown>;
interface About {
  /** The default is the first view. */
  view?: string;
  time?: bigint;
  count?: bigint;
  /** With `typedValues`: the text form of a key that differs from it. */
  key?: (string | null)[];
}
export interface TestChange extends About {
  op: 'put' | 'delete';
  row: Values;
}

/** A new or changed row. Integers may be numbers, BigInt or text. */
export function put(row: Values, about?: About): TestChange;
/** A deletion; `row` contains the key. */
export function remove(row: Values, about?: About): TestChange;

export interface OpenSink {
  /** The checkpoint that the sink has committed, as far as the host knows. */
  committed: string | undefined;
  /** Writes one batch. Throws the `SinkError` that the host would get. */
  write(
    changes: TestChange[],
    options?: {
      snapshotOf?: string[];
      /** The views whose changes are a resync. */
      resyncOf?: string[];
      expected?: string | undefined;
      next?: string;
      /** 1 by default. The host raises it for each further snapshot. */
      generation?: bigint;
    },
  ): Promise<{ rejected: { row: number; category: string; message: string }[] }>;
  /** Calls `open` again, as the host does after a failure. */
  reopen(): Promise<string | undefined>;
  checkpoint(): Promise<string | undefined>;
  /** Reads all pages of a view, by default the first one. */
  readBack(view?: string, max?: number): Promise<Values[]>;
  belongings(): Promise<string[]>;
  retire(options?: { keepData?: boolean }): Promise<void>;
  maintain(): Promise<void>;
  close(): Promise<void>;
}

/** Creates a sink and opens it as the host does. With `typedValues`, give rows as typed JSON. */
export function open<Config>(
  sink: Sink<Config> | (new () => Sink<Config>),
  options: { views: TestView<ValueType>[]; config?: Config; sinkId?: string; typedValues?: boolean },
): Promise<OpenSink>;

export interface TestRequest {
  method: string;
  url: string;
  /** The headers, with names in lower case. */
  headers: Record<string, string>;
  text: string;
  json(): any;
}

/** Answers all requests of `http` and `fetch` from now on. A body that is not text is sent as JSON. */
export function fakeHttp(
  handler: (request: TestRequest) => {
    status?: number;
    headers?: Record<string, string>;
    body?: unknown;
  },
): { requests: TestRequest[] };

/** The handler throws this when the request did not arrive. */
export function notSent(text?: string): unknown;
/** The handler throws this when the answer was lost. */
export function maybeSent(text?: string): unknown;

export interface TestStatement {
  /** `BEGIN`, `COMMIT` and `ROLLBACK` are statements, too. */
  sql: string;
  params: (null | boolean | number | bigint | string | Uint8Array)[];
  /** The data of a `COPY ... FROM STDIN`. */
  copied?: Uint8Array;
}

type AnswerStatement = (statement: TestStatement) => Partial<Outcome> | void;

/**
 * Answers all statements from now on. An answer without rows affects one row, if it does not say
 * anything else. There is one connection, whatever its name.
 */
export function fakePostgres(answer: AnswerStatement): { statements: TestStatement[] };

/** The function throws this when the server refuses the statement, with its SQLSTATE. */
export function refused(code: string, details?: Partial<Refusal>): unknown;
/** The function throws this when the connection breaks before the answer. */
export function connectionLost(text?: string): unknown;

/**
 * Runs the statements in PGlite, which is PostgreSQL in this process. Install it with
 * `npm install --save-dev @electric-sql/pglite`, and import both parameters from there:
 * `fakePostgres(pglite(await PGlite.create(), protocol))`.
 */
export function pglite(
  database: { execProtocolRawSync(message: Uint8Array): Uint8Array },
  protocol: { serialize: any; Parser: any },
): AnswerStatement;

/** A Redis command. Numbers are strings here. `MULTI` and `EXEC` are commands, too. */
export type TestCommand = (string | Uint8Array)[];

/**
 * Answers all Redis commands from now on; `undefined` stands for `OK`. There is one connection,
 * whatever its name, and it is not to a cluster.
 */
export function fakeRedis(answer: (command: TestCommand) => RedisReply | number | void): {
  commands: TestCommand[];
};

/** The function throws this when there are no replies. */
export function redisFailure(
  tag: 'denied' | 'not-sent' | 'outcome-unknown' | 'limit' | 'invalid',
  text?: string,
): unknown;

/** The pauses that sinks have made with `clock.sleep`, in milliseconds. A test does not wait. */
export const pauses: number[];

export const logLines: { level: string; message: string; fields: Record<string, string> }[];
