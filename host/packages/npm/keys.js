// Turns the values of key columns into `Map` keys.

/** @import { Column, Type } from './batch.js' */
/** @import { Value } from './index.js' */

import { memberType } from './batch.js';

/** @type {Record<string, string>} */
const EXPECTED = {
  boolean: 'a boolean',
  bytes: 'a Uint8Array',
  float: 'a number',
  int32: 'an integer',
  int64: 'a safe integer, a bigint or a string of digits',
  json: 'a JSON value',
  numeric: 'a decimal string or a number',
};

/**
 * Returns the `Map` key for one value of each key column. Throws a `TypeError` for a value that its
 * column cannot have.
 *
 * @param {readonly Column[]} columns
 * @param {readonly Value[]} values
 */
export function encodeKey(columns, values) {
  const encoded = columns.map(({ name, type }, index) => {
    const value = values[index];
    const fits = value === null || !isArrayType(type) || Array.isArray(value);
    const text = fits ? encode(type, value) : undefined;
    if (text !== undefined) return text;
    const expected = typeof type === 'string' ? (EXPECTED[type] ?? 'a string') : `${type.array ? 'an array' : 'an object'} as in its rows`;
    throw new TypeError(`the key column "${name}" takes ${expected}`);
  });
  return encoded.join();
}

/** Whether an array is a value of this type, rather than a key of one column. @param {Type} type */
export function holdsArrays(type) {
  return type === 'json' || isArrayType(type);
}

/** @param {Type} type */
function isArrayType(type) {
  return typeof type === 'object' && type.array !== undefined;
}

/** @param {Type} type @param {Value} value @returns {string | undefined} */
function encode(type, value) {
  if (value === null) return 'null';
  if (Array.isArray(value)) return holdsArrays(type) ? join('[', value.map((item) => encode(type, item)), ']') : undefined;
  if (typeof type === 'object' && type.array) return encode(type.array, value);
  if (value instanceof Uint8Array) return type === 'bytes' ? `x${Buffer.from(value).toString('hex')}` : undefined;
  if (typeof value === 'object') {
    if ((typeof type === 'string' && type !== 'json') || value instanceof Date) return undefined;
    const names = Object.keys(value).sort();
    return join(`{${JSON.stringify(names)}`, names.map((name) => encode(memberType(type, name), value[name])), '}');
  }
  return typeof type === 'string' && value !== undefined ? encodeScalar(type, value) : undefined;
}

/** @param {string} open @param {(string | undefined)[]} items @param {string} close */
function join(open, items, close) {
  return items.includes(undefined) ? undefined : `${open}${items.join()}${close}`;
}

/** @param {string} type @param {boolean | number | bigint | string} value */
function encodeScalar(type, value) {
  switch (type) {
    case 'boolean':
      return typeof value === 'boolean' ? String(value) : undefined;
    case 'bytes':
      return undefined;
    case 'float':
      return typeof value === 'number' ? String(value) : undefined;
    case 'int32':
    case 'int64':
      // A larger number may have been rounded.
      if (typeof value === 'number') return Number.isSafeInteger(value) ? String(value) : undefined;
      return /^-?\d+$/.test(String(value)) ? String(BigInt(value)) : undefined;
    case 'json':
      return typeof value === 'string' ? JSON.stringify(value) : String(value);
    case 'numeric':
      return encodeDecimal(String(value));
  }
  if (typeof value !== 'string') return undefined;
  if (type === 'uuid') return JSON.stringify(value.toLowerCase());
  // `toISOString` pads the fraction of a second with zeros.
  return JSON.stringify(type.startsWith('time') ? value.replace(/(?:\.0+|(\.\d*[1-9])0+)(?=Z?$)/, '$1') : value);
}

/** Returns the same string for every spelling of a number. @param {string} text */
function encodeDecimal(text) {
  if (/^(NaN|-?Infinity)$/.test(text)) return text;
  const match = /^(-?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i.exec(text);
  if (!match) return undefined;
  const [, sign, whole, fraction = '', exponent = '0'] = match;
  const digits = (whole + fraction).replace(/^0+/, '');
  return digits ? `${sign}.${digits.replace(/0+$/, '')}e${digits.length - fraction.length + Number(exponent)}` : '0';
}
