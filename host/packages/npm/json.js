// Parses and prints JSON without rounding. Node 20 does not give a reviver the source text of a number.

import { randomUUID } from 'node:crypto';

/** Marks a quoted number. It is random so that no string in the data starts with it. */
const MARKER = randomUUID();

/** A number as it was written. */
export class NumberLiteral {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }

  toString() {
    return this.text;
  }

  /** Returns a `number` if that keeps every digit, and otherwise a `bigint` or the decimal string. */
  exact() {
    const number = Number(this.text);
    if (/^-?\d+$/.test(this.text)) return Number.isSafeInteger(number) ? number : BigInt(this.text);
    return significantDigits(String(number)) === significantDigits(this.text) ? number : this.text;
  }
}

/** @param {string} number */
function significantDigits(number) {
  return number.replace(/e.*|\D/gi, '').replace(/^0+|0+$/g, '');
}

/**
 * Like `JSON.parse`, but every number is a {@link NumberLiteral}.
 *
 * @param {string} text
 * @returns {unknown}
 */
export function parseWithLiterals(text) {
  let inString = false;
  const quoted = text.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') inString = !inString;
    return inString || token === '"' ? token : `"${MARKER}${token}"`;
  });
  return JSON.parse(quoted, (_, value) =>
    typeof value === 'string' && value.startsWith(MARKER) ? new NumberLiteral(value.slice(MARKER.length)) : value,
  );
}

/**
 * Lets `JSON.stringify` print the `bigint`s, NaNs and infinities in an object, as strings. The method
 * is not enumerable, so the object still equals a plain one.
 *
 * @template {object} T
 * @param {T} object
 * @returns {T}
 */
export function withToJSON(object, value = toJSON) {
  // A column can have this name.
  if (Object.hasOwn(object, 'toJSON')) return object;
  return Object.defineProperty(object, 'toJSON', { value, writable: true, configurable: true });
}

/**
 * Like {@link withToJSON}, and prints bytes in base64. Batches keep the form of `Buffer`, which
 * existing programs parse.
 *
 * @template {object} T
 * @param {T} object
 * @returns {T}
 */
export function withBase64ToJSON(object) {
  return withToJSON(object, toBase64JSON);
}

/** @this {object} */
function toJSON() {
  return printable(this, false);
}

/** @this {object} */
function toBase64JSON() {
  return printable(this, true);
}

/** @param {unknown} value @param {boolean} base64 @returns {unknown} */
function printable(value, base64) {
  // An application may have chosen its own form, with `BigInt.prototype.toJSON`.
  if (typeof value === 'bigint') return 'toJSON' in BigInt.prototype ? value : String(value);
  if (typeof value === 'number') return Number.isFinite(value) ? value : String(value);
  if (base64 && Buffer.isBuffer(value)) return value.toString('base64');
  if (Array.isArray(value)) return value.map((item) => printable(item, base64));
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, printable(item, base64)]));
}
