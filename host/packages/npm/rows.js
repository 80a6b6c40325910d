// Rows by key, and the net changes between two versions of them.

/** @import { Change, Row, RowChange, Value } from './index.js' */
/** @typedef {{ columns: readonly string[], rows: Map<string, Row> }} Table */

import { isDeepStrictEqual } from 'node:util';

import { SubscribeError } from './error.js';
import { withToJSON } from './json.js';

/**
 * Returns the `Map` key for a value, or for an array of values. Scalars are compared as strings, so a
 * caller need not know whether a column is a `number` or a `bigint`.
 *
 * @param {Value} key
 */
export function encodeKey(key) {
  return JSON.stringify(normalize(key));
}

/** @param {Value} value @returns {unknown} */
function normalize(value) {
  if (value === null) return null;
  if (typeof value !== 'object') return String(value);
  if (Array.isArray(value) || value instanceof Uint8Array) return [...value].map(normalize);
  return Object.fromEntries(Object.keys(value).sort().map((name) => [name, normalize(value[name])]));
}

/** @param {Table} table @param {Row} row */
function keyOf({ columns }, row) {
  return columns.length === 1 ? row[columns[0]] : columns.map((name) => row[name]);
}

/** The changes that a consumer has not taken yet. Each key keeps only its net change. */
export class PendingChanges {
  /** @type {Map<string, RowChange>} */
  #changes = new Map();

  get size() {
    return this.#changes.size;
  }

  /** @param {string} id Identifies the view and the key. @param {RowChange} change */
  add(id, change) {
    const earlier = this.#changes.get(id);
    if (!earlier) this.#changes.set(id, change);
    else if (isDeepStrictEqual(earlier.before, change.after)) this.#changes.delete(id);
    else this.#changes.set(id, withToJSON({ ...change, before: earlier.before }));
  }

  take() {
    const changes = [...this.#changes.values()];
    this.#changes.clear();
    return changes;
  }
}

/** @param {string} view @param {Table} table @param {Row | null} before @param {Row | null} after @returns {RowChange} */
export function rowChange(view, table, before, after) {
  return withToJSON({ view, key: keyOf(table, after ?? before ?? {}), before, after });
}

/** The parts of one view since the last token. Readers see none of them until `commit`. */
export class Transaction {
  /** @type {Map<string, Row | null>} */
  #edits = new Map();
  #view;
  #table;
  #replaces;

  /** @param {string} view @param {Table} table @param {boolean} replaces */
  constructor(view, table, replaces) {
    this.#view = view;
    this.#table = table;
    this.#replaces = replaces;
  }

  /** @param {Change} change */
  add({ diff, row }) {
    const missing = this.#table.columns.find((name) => !Object.hasOwn(row, name));
    if (missing !== undefined) {
      const message = `${this.#view} has no key column "${missing}"; choose from ${Object.keys(row).join(', ')}`;
      throw new SubscribeError('no-key', message);
    }
    const key = encodeKey(keyOf(this.#table, row));
    const old = this.#replaces || this.#edits.has(key) ? this.#edits.get(key) : this.#table.rows.get(key);
    // Retractions come first, so a row that is still there is a duplicate.
    if (diff + (old ? 1 : 0) > 1) {
      throw new SubscribeError('key-violation', `${this.#view} has several rows with the same key; choose a unique key`);
    }
    this.#edits.set(key, diff > 0 ? withToJSON(row) : null);
  }

  /** @param {ReadonlySet<PendingChanges>} watches */
  commit(watches) {
    const { rows } = this.#table;
    if (this.#replaces) {
      for (const key of rows.keys()) if (!this.#edits.has(key)) this.#edits.set(key, null);
    }
    for (const [key, after] of this.#edits) {
      const before = rows.get(key) ?? null;
      if (after) rows.set(key, after);
      else rows.delete(key);
      if (watches.size === 0 || isDeepStrictEqual(before, after)) continue;
      const change = rowChange(this.#view, this.#table, before, after);
      for (const pending of watches) pending.add(`${this.#view}\0${key}`, change);
    }
  }
}
