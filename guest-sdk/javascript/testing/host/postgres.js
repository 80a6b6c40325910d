// A fake PostgreSQL for tests: one function answers every statement.

const DISPOSE = Symbol.dispose ?? Symbol.for('dispose');

let server;

/** Answers all statements from now on, and records them. */
export function fakePostgres(answer) {
  const statements = [];
  const ask = (statement) => {
    statements.push(statement);
    const { rows, affected = rows?.length ?? 1 } = answer(statement) ?? {};
    return { affected: BigInt(affected), rows: (rows ?? []).map((row) => row.map(wire)) };
  };
  server = { ask, isBusy: false };
  return { statements };
}

/** The function throws this when the server refuses the statement. */
export const refused = (code, { message = 'refused', table, column, constraint } = {}) => ({
  payload: { tag: 'refused', val: { code, message, table, column, constraint } },
});
/** The function throws this when the connection breaks before the answer. */
export const connectionLost = (text = 'connection reset') => ({
  payload: { tag: 'lost', val: text },
});

/** Implements `run` of the contract. */
export function run(connection, statement) {
  return unanswered(() => idle().ask(plain(statement)));
}

/** Implements `begin` of the contract. */
export function begin() {
  return new Transaction(idle());
}

class Transaction {
  #server;
  #isOver = false;
  #hasFailed = false;
  #isCopying = false;

  constructor(server) {
    this.#server = server;
    server.ask({ sql: 'BEGIN', params: [] });
    server.isBusy = true;
  }

  run(statements) {
    return statements.map((statement) => this.#ask(plain(statement)));
  }

  copyIn(sql) {
    this.#check(sql);
    this.#isCopying = true;
    const pieces = [];
    const write = (piece) => void pieces.push(Buffer.from(piece));
    return {
      write,
      writeText: write,
      finish: () => {
        this.#isCopying = false;
        return this.#ask({ sql, params: [], copied: Buffer.concat(pieces) }).affected;
      },
      [DISPOSE]: () => {
        this.#hasFailed ||= this.#isCopying;
        this.#isCopying = false;
      },
    };
  }

  commit() {
    unanswered(() => this.#ask({ sql: 'COMMIT', params: [] }));
    this.#end();
  }

  rollback() {
    this.#check('ROLLBACK');
    this.#end();
    this.#server.ask({ sql: 'ROLLBACK', params: [] });
  }

  [DISPOSE]() {
    this.#isCopying = false;
    if (!this.#isOver) this.rollback();
  }

  #ask(statement) {
    this.#check(statement.sql);
    try {
      const outcome = this.#server.ask(statement);
      this.#hasFailed = false;
      return outcome;
    } catch (thrown) {
      this.#hasFailed = true;
      if (thrown?.payload?.tag === 'lost') this.#end();
      throw thrown;
    }
  }

  /** Refuses what the host and the server refuse. */
  #check(sql) {
    if (this.#isOver) throw invalid('this transaction has ended');
    if (this.#isCopying) throw invalid('a COPY is running in this transaction: finish it first');
    if (this.#hasFailed && !/^\s*ROLLBACK\b/i.test(sql)) {
      throw refused('25P02', { message: 'current transaction is aborted' });
    }
  }

  #end() {
    this.#isOver = true;
    this.#server.isBusy = false;
  }
}

/** The fake has one connection, so it could not keep a second transaction apart. */
function idle() {
  if (!server) throw new Error('this test has no PostgreSQL: call `fakePostgres` first');
  if (server.isBusy) throw new Error('the fake has one connection: end the transaction first');
  return server;
}

/** Without an answer, nobody knows what became of a COMMIT or of a statement on its own. */
function unanswered(ask) {
  try {
    return ask();
  } catch (thrown) {
    if (thrown?.payload?.tag !== 'lost') throw thrown;
    throw { payload: { tag: 'outcome-unknown', val: thrown.payload.val } };
  }
}

export const invalid = (text) => ({ payload: { tag: 'invalid', val: text } });

const plain = ({ sql, params }) => ({ sql, params: params.map(({ val = null }) => val) });

function wire(value) {
  if (value === null) return { tag: 'null' };
  if (value instanceof Uint8Array) return { tag: 'bytes', val: value };
  const tags = { bigint: 'int', number: 'float', string: 'text', boolean: 'boolean' };
  return { tag: tags[typeof value], val: value };
}
