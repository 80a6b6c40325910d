// Rows by key, and the net changes between two versions of them.

/** @import { Column } from './batch.js' */
/** @import { Change, Row, RowChange, Value } from './index.js' */
/**
 * `typed` has the key columns with their types, once the view has had a row.
 *
 * @typedef {{ columns: readonly string[], typed?: Column[], rows: Map<string, Row> }} Table
 */
/** @typedef {{ view: string, table: Table, before: Row | null, after: Row | null }} Edit */
/** @typedef {Map<string, { row: Row, count: number }>} RowCounts */

import { inspect, isDeepStrictEqual } from 'node:util';

import { SubscribeError } from './error.js';
import { withBase64ToJSON } from './json.js';
import { encodeKey, holdsArrays } from './keys.js';

/** Returns the row with a caller's key. Throws a `TypeError` if no row can have it. @param {Table} table @param {Value} key */
export function findRow({ columns, typed, rows }, key) {
  const isOneValue = !Array.isArray(key) || (columns.length === 1 && holdsArrays(typed?.[0].type ?? 'json'));
  const values = isOneValue ? [key] : key;
  if (values.length !== columns.length) {
    throw new TypeError(`the key takes one value for each of its columns: ${columns.join(', ')}`);
  }
  return typed && rows.get(encodeKey(typed, values));
}

/** @param {Table} table @param {Row} row */
function keyOf({ columns }, row) {
  return columns.length === 1 ? row[columns[0]] : columns.map((name) => row[name]);
}

/** @param {RowCounts} counts @param {Row} row @param {number} diff */
function addCopies(counts, row, diff) {
  const text = inspect(row, { depth: null, maxArrayLength: null, maxStringLength: null, customInspect: false });
  const count = (counts.get(text)?.count ?? 0) + diff;
  if (count === 0) counts.delete(text);
  else counts.set(text, { row, count });
}

/** The changes that a consumer has not taken yet. Each key keeps only its net change. */
export class PendingChanges {
  /** @type {Map<string, Edit>} */
  #changes = new Map();

  get size() {
    return this.#changes.size;
  }

  /** @param {string} id Identifies the view and the key. @param {Edit} change */
  add(id, change) {
    const earlier = this.#changes.get(id);
    if (!earlier) this.#changes.set(id, change);
    else if (isDeepStrictEqual(earlier.before, change.after)) this.#changes.delete(id);
    else this.#changes.set(id, { ...change, before: earlier.before });
  }

  /**
   * Splits each update whose key has changed its type, as from 1 to 1n, and puts deletes first. A
   * consumer may tell such keys apart, or may take different ones, such as 1n and '1', for the same.
   */
  take() {
    const deletes = [];
    const others = [];
    for (const { view, table, before, after } of this.#changes.values()) {
      const isUpdate = before && after && isDeepStrictEqual(keyOf(table, before), keyOf(table, after));
      if (before && !isUpdate) deletes.push(rowChange(view, table, before, null));
      if (after) others.push(rowChange(view, table, isUpdate ? before : null, after));
    }
    this.#changes.clear();
    return deletes.concat(others);
  }
}

/** @param {string} view @param {Table} table @param {Row | null} before @param {Row | null} after @returns {RowChange} */
export function rowChange(view, table, before, after) {
  return withBase64ToJSON({ view, key: keyOf(table, after ?? before ?? {}), before, after });
}

/** The parts of one view since the last commit. Readers see none of them until `commit`. */
export class Transaction {
  /** @type {Map<string, Row | null>} */
  #edits = new Map();
  /** All rows of each duplicated key by their text, with their numbers of copies. @type {Map<string, RowCounts>} */
  #duplicates = new Map();
  #view;
  #table;
  #replaces;
  #typed;

  /** @param {string} view @param {Table} table @param {boolean} replaces */
  constructor(view, table, replaces) {
    this.#view = view;
    this.#table = table;
    this.#replaces = replaces;
    this.#typed = replaces ? undefined : table.typed;
  }

  /** @param {Change} change @param {readonly Column[]} columns All columns of its row. */
  add({ diff, row }, columns) {
    this.#typed ??= this.#table.columns.map((name) => {
      const column = columns.find((it) => it.name === name);
      if (column) return column;
      throw new SubscribeError('no-key', `${this.#view} has no key column "${name}"; choose from ${Object.keys(row).join(', ')}`);
    });
    const key = encodeKey(this.#typed, this.#typed.map(({ name }) => row[name]));
    const old = this.#replaces || this.#edits.has(key) ? this.#edits.get(key) : this.#table.rows.get(key);
    let counts = this.#duplicates.get(key);
    // Retractions come first, so a row that is still there is a duplicate.
    if (!counts && diff + (old ? 1 : 0) <= 1) {
      this.#edits.set(key, diff > 0 ? withBase64ToJSON(row) : null);
      return;
    }
    if (!counts) {
      counts = new Map();
      this.#duplicates.set(key, counts);
      if (old) addCopies(counts, old, 1);
    }
    addCopies(counts, row, diff);
    if (counts.size > 1) return;
    const [last] = counts.values();
    if (last && last.count !== 1) return;
    this.#duplicates.delete(key);
    this.#edits.set(key, last ? withBase64ToJSON(last.row) : null);
  }

  /** Returns the error for the first key that is still duplicated, or `null`. */
  keyViolation() {
    if (this.#duplicates.size === 0) return null;
    const [[[, { row }]]] = this.#duplicates.values();
    const [view, key] = [this.#view, keyOf(this.#table, row)];
    const hasJson = this.#typed?.some(({ type }) => type === 'json');
    const cast = hasJson ? ', or cast its jsonb to text, because JSON null and SQL NULL are the same key' : '';
    const shown = inspect(key, { breakLength: Infinity }).slice(0, 200);
    return new SubscribeError('key-violation', `${view} has several rows with the same key, ${shown}; choose a unique key${cast}`, { view, key });
  }

  /** @param {ReadonlySet<PendingChanges>} watches */
  commit(watches) {
    const { rows } = this.#table;
    this.#table.typed = this.#typed;
    if (this.#replaces) {
      for (const key of rows.keys()) if (!this.#edits.has(key)) this.#edits.set(key, null);
    }
    for (const [key, after] of this.#edits) {
      const before = rows.get(key) ?? null;
      if (after) rows.set(key, after);
      else rows.delete(key);
      if (watches.size === 0 || isDeepStrictEqual(before, after)) continue;
      const change = { view: this.#view, table: this.#table, before, after };
      for (const pending of watches) pending.add(`${this.#view}\0${key}`, change);
    }
  }
}
