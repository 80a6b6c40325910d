// Converts the batches of `tail --format=parts-v1` to JavaScript values.

/** @import { Batch, Change, Row, Value } from './index.js' */
/** @typedef {string | { array?: Type, map?: Type, record?: Column[] }} Type */
/** @typedef {{ name: string, type: Type }} Column */
/** @typedef {{ view: string, timestamp: string, columns: Column[], diffs: number[], values: unknown[][] }} Group */

import { NumberLiteral, parseWithLiterals } from './json.js';

/**
 * @param {Omit<Batch, 'changes' | 'frontier'> & { changes: Group[], frontier: string | null }} message
 * @returns {Batch}
 */
export function decodeBatch({ first, replace, changes, frontier, token }) {
  return {
    first,
    replace,
    changes: changes.flatMap(decodeGroup),
    frontier: frontier === null ? null : BigInt(frontier),
    token,
  };
}

/** @param {Group} group @returns {Change[]} */
function decodeGroup({ view, timestamp, columns, diffs, values }) {
  // With own properties in place, a column named `__proto__` is assigned like any other.
  /** @type {Row} */
  const template = Object.fromEntries(columns.map(({ name }) => [name, null]));
  const time = BigInt(timestamp);
  const changes = diffs.map((diff) => ({ view, timestamp: time, diff, row: { ...template } }));
  columns.forEach(({ name, type }, column) => {
    const isJsonText = type === 'json' || typeof type === 'object';
    values[column].forEach((value, index) => {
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
      return BigInt(typeof value === 'number' ? value : String(value));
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
function memberType(type, key) {
  if (typeof type === 'string') return 'json';
  return type.map ?? type.record?.find(({ name }) => name === key)?.type ?? 'json';
}
