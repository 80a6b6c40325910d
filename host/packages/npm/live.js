// Keeps the rows of views in memory, by applying the batches of `subscribe()`.

/** @import { LiveViewOptions, SubscribeOptions, Value } from './index.js' */
/** @import { Table } from './rows.js' */

import { EventEmitter, once } from 'node:events';

import { columnsByView } from './batch.js';
import { SubscribeError } from './error.js';
import { withBase64ToJSON } from './json.js';
import { PendingChanges, Transaction, findRow, rowChange } from './rows.js';
import { mergeArguments, subscribe } from './subscription.js';

export class LiveView {
  /** @type {Map<string, Table>} */
  #tables = new Map();
  /** @type {Set<PendingChanges>} */
  #watches = new Set();
  /** @type {bigint | null} */
  #frontier = null;
  /** @type {unknown} */
  #error = null;
  /** @type {SubscribeError | null} */
  #keyViolation = null;
  #hasEnded = false;
  #events = new EventEmitter().setMaxListeners(0);
  #controller = new AbortController();
  #running;

  /** @param {string | readonly string[] | LiveViewOptions} source @param {object} [more] */
  constructor(source, more) {
    const { views, query, url, password, cluster, key, idleInterval = 1000, onDuplicateKey = 'error', ...rest } =
      /** @type {LiveViewOptions} */ (mergeArguments(source, more));
    const [unknown] = Object.keys(rest);
    if (unknown) throw new SubscribeError('arguments', `unknown option \`${unknown}\``);
    if (!['error', 'wait'].includes(onDuplicateKey)) throw new SubscribeError('arguments', '`onDuplicateKey` must be "error" or "wait"');
    const names = [views ?? 'query'].flat();
    const keys = typeof key === 'string' || Array.isArray(key) ? Object.fromEntries(names.map((name) => [name, key])) : key;
    for (const [view, columns] of Object.entries(keys ?? {})) {
      this.#tables.set(view, { columns: [columns ?? []].flat(), rows: new Map() });
    }
    if (this.#tables.size > names.length || !names.every((name) => this.#tables.get(name)?.columns.length)) {
      throw new SubscribeError('arguments', '`key` must name columns for each view, and no other');
    }
    this.#running = this.#run({ views, query, url, password, cluster, idleInterval }, onDuplicateKey === 'wait');
  }

  get frontier() {
    return this.#frontier;
  }

  get keyViolation() {
    return this.#keyViolation;
  }

  get staleness() {
    return this.#frontier === null || this.#error ? Infinity : Math.max(0, Date.now() - Number(this.#frontier));
  }

  /** @param {{ signal?: AbortSignal }} [options] */
  async wait({ signal } = {}) {
    await this.#until(() => this.#frontier !== null, signal);
    this.#checkReadable();
  }

  /** @param {string} view @param {Value} key */
  get(view, key) {
    return findRow(this.#table(view), key);
  }

  /** @param {string} view */
  rows(view) {
    return withBase64ToJSON([...this.#table(view).rows.values()]);
  }

  /** @param {{ signal?: AbortSignal }} [options] */
  watch({ signal } = {}) {
    let isLeft = false;
    const watch = this.#watch(() => isLeft, signal);
    // A generator queues these calls behind a pending `next`, which could wait forever.
    for (const method of /** @type {const} */ (['return', 'throw'])) {
      const original = watch[method].bind(watch);
      watch[method] = (/** @type {undefined} */ value) => {
        isLeft = true;
        this.#events.emit('update');
        return original(value);
      };
    }
    return watch;
  }

  /** @param {() => boolean} isLeft @param {AbortSignal} [signal] */
  async *#watch(isLeft, signal) {
    await this.#until(() => this.#frontier !== null || isLeft(), signal);
    if (this.#error) throw this.#error;
    if (this.#frontier === null) return;
    const pending = new PendingChanges();
    this.#watches.add(pending);
    try {
      yield [...this.#tables].flatMap(([view, table]) =>
        Array.from(table.rows.values(), (row) => rowChange(view, table, null, row)),
      );
      while (pending.size > 0 || !this.#hasEnded) {
        await this.#until(() => pending.size > 0 || isLeft(), signal);
        if (pending.size > 0) yield pending.take();
        else if (isLeft()) return;
      }
      if (this.#error) throw this.#error;
    } finally {
      this.#watches.delete(pending);
    }
  }

  async close() {
    this.#controller.abort();
    await this.#running;
  }

  /** @param {SubscribeOptions} options @param {boolean} waitsForUniqueKeys */
  async #run(options, waitsForUniqueKeys) {
    const { signal } = this.#controller;
    /** @type {Map<string, Transaction>} */
    const transactions = new Map();
    try {
      for await (const batch of subscribe({ ...options, retryForever: true, signal })) {
        for (const [view, table] of batch.first ? this.#tables : []) {
          // A transaction lasts while a key is duplicated. An abandoned batch touched only views that this one replaces.
          const replaces = batch.replace.includes(view);
          if (replaces || !transactions.has(view)) transactions.set(view, new Transaction(view, table, replaces));
        }
        const columns = columnsByView.get(batch);
        for (const change of batch.changes) {
          const transaction = transactions.get(change.view);
          transaction?.add(change, columns?.get(change.view) ?? []);
          const violation = !waitsForUniqueKeys && transaction?.keyViolation();
          if (violation) throw violation;
        }
        if (!batch.token) continue;
        const violation = [...transactions.values()].map((transaction) => transaction.keyViolation()).find(Boolean) ?? null;
        if (violation && !this.#keyViolation) process.emitWarning('a LiveView is not updated while a key is duplicated; see its `keyViolation`');
        this.#keyViolation = violation;
        if (violation) continue;
        for (const transaction of transactions.values()) transaction.commit(this.#watches);
        transactions.clear();
        this.#frontier = batch.frontier;
        this.#events.emit('update');
      }
    } catch (error) {
      if (error !== signal.reason) this.#error = error;
    }
    this.#hasEnded = true;
    this.#events.emit('update');
  }

  /** Waits for a condition, or for the end. @param {() => boolean} condition @param {AbortSignal} [signal] */
  async #until(condition, signal) {
    signal?.throwIfAborted();
    while (!condition() && !this.#hasEnded) {
      await once(this.#events, 'update', { signal }).catch(() => signal?.throwIfAborted());
    }
  }

  #checkReadable() {
    if (this.#error) throw this.#error;
    if (this.#frontier !== null) return;
    throw new Error(`the LiveView has no rows yet; ${this.#hasEnded ? 'it was closed' : 'wait for the first snapshot'}`);
  }

  /** @param {string} view */
  #table(view) {
    this.#checkReadable();
    const table = this.#tables.get(view);
    if (!table) throw new RangeError(`the LiveView has no view "${view}"`);
    return table;
  }
}
