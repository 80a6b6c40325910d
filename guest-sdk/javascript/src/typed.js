// Converts typed JSON to native values, and keeps the digits of the numbers in `jsonb`.

/** @typedef {import('../index.js').ValueType} ValueType */
/** @typedef {(value: unknown) => unknown} Reader */

/** The host writes values of these types as strings if they exceed 2^53. */
export const WIDE = ['int64', 'uint64', 'mz-timestamp'];
export const FLOATS = ['float32', 'float64'];

const LONG_NUMBER = /(^|[:,[])\s*-?[\d.]{16}/;

/** Whether the open sink gets `jsonb` as nested JSON. */
let hasNestedJson = false;

/** A number that `JSON.stringify` would change. It and `String` write this one exactly. */
class ExactNumber extends Number {
  #digits;

  /** @param {string} digits */
  constructor(digits) {
    super(digits);
    this.#digits = digits;
  }

  toString() {
    return this.#digits;
  }

  toJSON() {
    return rawNumber(this.#digits);
  }
}

/** @type {(digits: string) => unknown} */
const rawNumber = (digits) => Reflect.get(JSON, 'rawJSON')?.(digits) ?? Number(digits);

/** @param {import('../index.js').View[]} views */
export function configureJson(views) {
  hasNestedJson = views.some(({ columns }) => columns.some(({ valueType }) => hasJson(valueType)));
}

/** @type {(type: ValueType | undefined) => boolean} */
function hasJson(type) {
  if (typeof type !== 'object') return type === 'json';
  return 'record' in type ? type.record.some(([, field]) => hasJson(field)) : Object.values(type).some(hasJson);
}

/** @type {(number: string) => string} */
const significant = (number) => number.replace(/e.*|[-.]/gi, '').replace(/^0+|0+$/g, '');

/**
 * `JSON.parse` without rounding.
 *
 * @param {string} text
 * @param {boolean} keepsSign Whether -0 must survive `JSON.stringify`.
 * @returns {ReturnType<typeof JSON.parse>}
 */
export function parseJson(text, keepsSign = false) {
  const mayRound = hasNestedJson && LONG_NUMBER.test(text);
  if (!mayRound && !(keepsSign && text.includes('-0.0'))) return JSON.parse(text);
  /** @type {(name: string, value: unknown, context?: { source: string }) => unknown} */
  const revive = (_, value, context) => {
    if (typeof value !== 'number') return value;
    if (keepsSign && Object.is(value, -0)) return rawNumber('-0.0');
    const isExact = !mayRound || !context || context.source === String(value);
    return isExact || significant(context.source) === significant(String(value)) ? value : new ExactNumber(context.source);
  };
  return JSON.parse(text, revive);
}

/**
 * The function that converts a value other than NULL; undefined if parsed JSON is already right.
 *
 * @param {ValueType} type
 * @param {(digits: string) => unknown} integer Makes an integer of 64 bits.
 * @returns {Reader | undefined}
 */
export function readerOf(type, integer) {
  if (typeof type === 'string') {
    if (type === 'bytes') return (text) => Uint8Array.from(atob(String(text)), (it) => it.charCodeAt(0));
    if (WIDE.includes(type)) return (value) => integer(String(value));
    return FLOATS.includes(type) ? Number : undefined;
  }
  if ('record' in type) {
    const fields = new Map(type.record.map(([name, field]) => [name, readerOf(field, integer)]));
    return objectReader((name) => fields.get(name));
  }
  const [element] = Object.values(type);
  const read = readerOf(element, integer);
  if (!read) return undefined;
  if ('map' in type) return objectReader(() => read);
  // The reader of a list handles any number of dimensions.
  if (typeof element === 'object' && ('array' in element || 'list' in element)) return read;
  /** @type {Reader} */
  const readItem = (item) => (Array.isArray(item) ? item.map(readItem) : apply(read, item));
  return (items) => (Array.isArray(items) ? readItem(items) : items);
}

/** @type {(readerFor: (name: string) => Reader | undefined) => Reader} */
const objectReader = (readerFor) => (members) => {
  // The host sends a value that it cannot decode as a string.
  if (typeof members === 'string') return members;
  const entries = Object.entries(Object(members));
  return Object.fromEntries(entries.map(([name, value]) => [name, apply(readerFor(name), value)]));
};

/** @type {(read: Reader | undefined, value: unknown) => unknown} */
const apply = (read, value) => (read && value !== null ? read(value) : value);
