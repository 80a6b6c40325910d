// Converts the batches of `tail --format=parts-v1` to JavaScript values.

/** @import { Batch, Change, Row, Value } from './index.js' */
/** @typedef {string | { array?: Type, map?: Type, record?: Column[] }} Type */
/** @typedef {{ name: string, type: Type }} Column */
/** @typedef {unknown[] | { encoding: string, start: number, end: number, nulls: number[] }} Values */
/** @typedef {{ view: string, timestamp: string, columns: Column[], diffs: Values, values: Values[] }} Group */

import { NumberLiteral, parseWithLiterals, withToJSON } from './json.js';

/** The columns of the views that have changes in a batch. @type {WeakMap<Batch, Map<string, Column[]>>} */
export const columnsByView = new WeakMap();

/**
 * @param {Omit<Batch, 'changes' | 'frontier'> & { changes: Group[], frontier: string | null }} message
 * @param {Buffer} payload
 * @returns {Batch}
 */
export function decodeBatch({ first, replace, changes, frontier, token }, payload) {
  // Defining `toJSON` for each change too would take longer than decoding it.
  const batch = withToJSON({
    first,
    replace,
    changes: withToJSON(changes.flatMap((group) => decodeGroup(group, payload))),
    frontier: frontier === null ? null : BigInt(frontier),
    token,
  });
  columnsByView.set(batch, new Map(changes.map(({ view, columns }) => [view, columns])));
  return batch;
}

/** @param {Values} column @param {Buffer} payload @returns {unknown[]} */
function unpack(column, payload) {
  if (Array.isArray(column)) return column;
  const values = decodeBytes(column.encoding, payload.subarray(column.start, column.end));
  for (const row of column.nulls) values[row] = null;
  return values;
}

/** @param {string} encoding @param {Buffer} data @returns {unknown[]} */
function decodeBytes(encoding, data) {
  switch (encoding) {
    case 'boolean':
      return Array.from(data, Boolean);
    case 'int64':
      // The copy is aligned. All supported platforms are little-endian.
      return Array.from(new BigInt64Array(new Uint8Array(data).buffer));
    case 'utf8': {
      // The results of `split` would each keep the whole column in memory.
      const strings = [];
      for (let start = 0, end; (end = data.indexOf(0, start)) >= 0; start = end + 1) {
        strings.push(data.toString('utf8', start, end));
      }
      return strings;
    }
  }
  throw new TypeError('unknown encoding');
}

/** @param {Group} group @param {Buffer} payload @returns {Change[]} */
function decodeGroup({ view, timestamp, columns, diffs, values }, payload) {
  // With own properties in place, a column named `__proto__` is assigned like any other.
  /** @type {Row} */
  const template = Object.fromEntries(columns.map(({ name }) => [name, null]));
  const time = BigInt(timestamp);
  const changes = unpack(diffs, payload).map((diff) => ({ view, timestamp: time, diff: Number(diff), row: { ...template } }));
  columns.forEach(({ name, type }, column) => {
    const isJsonText = type === 'json' || typeof type === 'object';
    unpack(values[column], payload).forEach((value, index) => {
      if (value === null) return;
      changes[index].row[name] = decodeValue(type, isJsonText ? parseWithLiterals(String(value)) : value);
    });
  });
  return changes;
}

/** @param {Type} type @param {unknown} value @returns {Value} */
function decodeValue(type, value) {
  if (value === null) return null;
  // An array's type does not state its number of dimensions.
  if (Array.isArray(value)) return value.map((item) => decodeValue(type, item));
  if (typeof type === 'object' && type.array) return decodeValue(type.array, value);
  switch (type) {
    case 'int64':
      return BigInt(typeof value === 'number' || typeof value === 'bigint' ? value : String(value));
    case 'int32':
    case 'float':
      return Number(value);
    case 'numeric':
      return String(value);
    case 'bytes':
      return Buffer.from(String(value), 'base64');
  }
  if (typeof value !== 'object') return /** @type {Value} */ (value);
  if (value instanceof NumberLiteral) return value.exact();
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, decodeValue(memberType(type, key), item)]));
}

/** @param {Type} type @param {string} key @returns {Type} */
export function memberType(type, key) {
  if (typeof type === 'string') return 'json';
  return type.map ?? type.record?.find(({ name }) => name === key)?.type ?? 'json';
}
