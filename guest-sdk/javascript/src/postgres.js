// PostgreSQL, over connections that the operator has named in the configuration.

import { begin, run as runAtHost } from '#host/postgres';
import { asked } from './asked.js';
import { permanent, retryable, unknown } from './error.js';

const DISPOSE = Symbol.dispose ?? Symbol.for('dispose');

/** About how many characters and bytes are sent together, when there are many statements. */
const TOGETHER = 1 << 20;

/** The maximum length of a name in PostgreSQL, in bytes. */
const NAME = 63;

/** The sink error for each error of the host, if data and checkpoint commit together. */
const ERRORS = {
  denied: (text) => permanent('postgres-denied', text),
  refused: (refusal) => {
    const kind = MAY_PASS.test(refusal.code) ? retryable : permanent;
    return kind(`sqlstate-${refusal.code.toLowerCase()}`, refusal.message, { cause: refusal });
  },
  lost: (text) => retryable('connection-lost', text),
  'outcome-unknown': (text) => unknown('outcome-unknown', text),
  limit: (text) => retryable('postgres-limit', text),
  invalid: (text) => permanent('invalid-statement', text),
};

/**
 * SQLSTATEs after which the same statement may succeed later: after a deadlock or a serialization
 * failure, when the server is busy, full, restarting or a standby, or when a lock was not free in
 * time.
 */
const MAY_PASS = /^(08|40|53|57|55P03|25006)/;

export function run(connection, sql, params) {
  const statement = statementOf({ sql, params });
  return outcomeOf(asked(ERRORS, () => runAtHost(connection, statement)));
}

/** `first` are statements that are sent together with the first ones of `write`. */
export function transaction(connection, write, first = []) {
  const host = asked(ERRORS, () => begin(connection));
  try {
    const begun = new Transaction(host, first);
    const result = write(begun);
    if (typeof result?.then === 'function') {
      result.then(undefined, () => {});
      throw permanent(
        'async-transaction',
        'the function of a transaction must not be async, because the transaction ends when it returns',
      );
    }
    begun.runAll([]);
    asked(ERRORS, () => host.commit());
    return result;
  } finally {
    // Rolls back what is not committed.
    host[DISPOSE]?.();
  }
}

export function identifier(...names) {
  return names.map(quoted).join('.');
}

export class Transaction {
  #host;
  #first;

  constructor(host, first) {
    this.#host = host;
    this.#first = first.map(statementOf);
  }

  run(sql, params) {
    return this.runAll([{ sql, params }])[0];
  }

  runAll(statements) {
    const outcomes = [];
    let together = [];
    let size = 0;
    for (const statement of statements) {
      const { sql, params = [] } = statement;
      together.push(statementOf(statement));
      size += params.reduce((sum, param) => sum + (param?.length ?? 0), sql.length);
      if (size >= TOGETHER) {
        outcomes.push(...this.#send(together));
        together = [];
        size = 0;
      }
    }
    outcomes.push(...this.#send(together));
    return outcomes;
  }

  copyIn(sql, pieces) {
    const isOne = typeof pieces === 'string' || isBytes(pieces);
    this.runAll([]);
    const copy = asked(ERRORS, () => this.#host.copyIn(sql));
    try {
      for (const piece of isOne ? [pieces] : pieces) {
        asked(ERRORS, () => (typeof piece === 'string' ? copy.writeText(piece) : copy.write(piece)));
      }
      return Number(asked(ERRORS, () => copy.finish()));
    } finally {
      copy[DISPOSE]?.();
    }
  }

  #send(statements) {
    const first = this.#first.splice(0);
    const together = [...first, ...statements];
    if (together.length === 0) return [];
    return asked(ERRORS, () => this.#host.run(together))
      .slice(first.length)
      .map(outcomeOf);
  }
}

function quoted(name) {
  if (new TextEncoder().encode(name).length > NAME) {
    throw permanent(
      'long-name',
      `PostgreSQL would truncate the name ${name}: use one of at most ${NAME} bytes`,
    );
  }
  return `"${name.replaceAll('"', '""')}"`;
}

function statementOf({ sql, params = [] }) {
  return { sql, params: params.map(valueOf) };
}

function valueOf(param, index) {
  if (param === null) return { tag: 'null' };
  if (isBytes(param)) return { tag: 'bytes', val: param };
  switch (typeof param) {
    case 'string':
      return { tag: 'text', val: param };
    case 'boolean':
      return { tag: 'boolean', val: param };
    case 'bigint': {
      const fits = BigInt.asIntN(64, param) === param;
      return fits ? { tag: 'int', val: param } : { tag: 'text', val: String(param) };
    }
    case 'number': {
      const isInteger = Number.isSafeInteger(param) && !Object.is(param, -0);
      return isInteger ? { tag: 'int', val: BigInt(param) } : { tag: 'float', val: param };
    }
    default:
      throw new TypeError(
        `the parameter $${index + 1} must not be of type ${typeof param}: use null, or a string that PostgreSQL can read`,
      );
  }
}

function outcomeOf({ affected, rows }) {
  const plain = ({ tag, val }) => (tag === 'null' ? null : val);
  return { affected: Number(affected), rows: rows.map((row) => row.map(plain)) };
}

// Bytes from the host belong to another realm, so `instanceof` is false for them.
function isBytes(value) {
  return ArrayBuffer.isView(value) && value[Symbol.toStringTag] === 'Uint8Array';
}
