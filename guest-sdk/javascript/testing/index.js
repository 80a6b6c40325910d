// Calls a sink as the host does, for tests without a host.

import { component } from '../src/component.js';
import { SinkError } from '../src/error.js';
import { optionalExports } from '../src/optional.js';
import { install as installFetch } from '../src/globals/http.js';
import { MemoryBatch } from './batch.js';
import { fakeHttp as answerRequests } from './host/http.js';

export { maybeSent, notSent } from './host/http.js';
export { pauses } from './host/clock.js';
export { lines as logLines } from './host/log.js';
export { connectionLost, fakePostgres, refused } from './host/postgres.js';
export { fakeRedis, redisFailure } from './host/redis.js';
export { pglite } from './pglite.js';

/** Answers all requests of `http` and `fetch` from now on, and records them. */
export function fakeHttp(handler) {
  installFetch();
  return answerRequests(handler);
}

/** Creates and opens a sink, and returns an object whose methods call it. */
export async function open(author, { config = {}, sinkId = 'test', views, typedValues = false }) {
  const wireViews = views.map((view) => wireView(view, typedValues));
  const exports = component(author, optionalExports, (view) => wireViews[view].valueTypes);
  const context = { sinkId, config: JSON.stringify(config), views: wireViews };
  const committed = await failing(exports.open(context));
  return new OpenSink(exports, context, committed);
}

export const put = (row, about = {}) => ({ ...about, op: 'put', row });
export const remove = (row, about = {}) => ({ ...about, op: 'delete', row });

class OpenSink {
  #exports;
  #context;
  #time = 1_700_000_000_000n;

  constructor(exports, context, committed) {
    this.#exports = exports;
    this.#context = context;
    this.committed = committed;
  }

  async write(changes, options = {}) {
    const { snapshotOf = [], resyncOf = [], generation = 1n } = options;
    const expected = 'expected' in options ? options.expected : this.committed;
    const lower = this.#time;
    const upper = lower + 1000n;
    const next = options.next ?? `checkpoint ${upper}`;
    const batch = new MemoryBatch(changes, {
      views: this.#context.views,
      lower,
      upper,
      snapshotOf,
      resyncOf,
      isFirst: expected === undefined,
      generation,
    });
    await failing(this.#exports.write(batch, expected, next));
    this.committed = next;
    this.#time = upper;
    return { rejected: batch.rejected };
  }

  reopen() {
    return failing(this.#exports.open(this.#context));
  }

  checkpoint() {
    return failing(this.#exports.checkpoint());
  }

  async readBack(view = this.#context.views[0].name, max = 1000) {
    const index = this.#context.views.findIndex(({ name }) => name === view);
    if (index < 0) throw new Error(`there is no view ${view}`);
    const rows = [];
    let page;
    do {
      page = await failing(this.#exports.readBack.rows(index, page?.next, max));
      rows.push(...JSON.parse(page.rows));
    } while (page.next);
    return rows;
  }

  belongings() {
    return failing(this.#exports.retirement.belongings());
  }

  retire({ keepData = false } = {}) {
    return failing(this.#exports.retirement.retire(this.committed ?? '', keepData));
  }

  maintain() {
    return failing(this.#exports.maintenance.run(this.#time));
  }

  close() {
    return this.#exports.close();
  }
}

/** Converts the contract's errors back into those that the sink threw. */
async function failing(call) {
  try {
    return await call;
  } catch ({ tag, val }) {
    if (tag === 'conflict') throw new SinkError(tag, tag, 'conflict', { found: val });
    throw new SinkError(tag, val.code, val.message, { retryAfterMs: val.retryAfterMs });
  }
}

/** Converts `{ name, key: ['id'], columns: { id: 'int64' } }` into the contract's form. */
function wireView({ name, key = [], columns }, isTyped) {
  const names = Object.keys(columns);
  return {
    name,
    key: Uint32Array.from(key, (column) => names.indexOf(column)),
    valueTypes: isTyped ? names.map((column) => ({ shape: JSON.stringify(columns[column]) })) : undefined,
    columns: names.map((column) => ({
      name: column,
      ty: { tag: typeof columns[column] === 'string' ? columns[column] : 'other' },
      nullable: !key.includes(column),
    })),
  };
}
