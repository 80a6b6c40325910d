// The optional exports of a component: maintenance, read-back and retirement.

/** @typedef {import('../index.js').Sink} Sink */
/** @typedef {import('../index.js').Context} Context */
/** @typedef {<T>(name: string, run: (context: Context) => T | Promise<T>) => Promise<T>} Call */

/** The methods that each interface needs. */
export const OPTIONAL = {
  maintenance: ['maintain'],
  'read-back': ['readBack'],
  retirement: ['belongings', 'retire'],
};

/** What a sink from `defineSink` needs for these methods. */
const DEFINED_BY = new Map([
  ['readBack', ' (with defineSink: list)'],
  ['belongings', ' (with defineSink: clear)'],
]);

/**
 * Throws unless the sink implements these interfaces.
 *
 * @param {Sink} sink
 * @param {(keyof typeof OPTIONAL)[]} exported
 */
function checkExports(sink, exported) {
  for (const name of exported) {
    const missing = OPTIONAL[name].find((method) => typeof Reflect.get(sink, method) !== 'function');
    if (missing) {
      throw new TypeError(
        `wit/world.wit exports ${name}, but the sink has no method ${missing}${DEFINED_BY.get(missing) ?? ''}: add the method or remove the export`,
      );
    }
  }
}

/** The build looks for this in the error, and starts again with the exports that follow it. */
export const DEFINED_EXPORTS = 'the sink defines these optional exports: ';

/**
 * Throws unless these are exactly the interfaces of which the sink has a method.
 *
 * @param {Sink} sink
 * @param {string[]} guessed
 */
export function checkGuess(sink, guessed) {
  const has = (/** @type {string} */ method) => typeof Reflect.get(sink, method) === 'function';
  const defined = Object.entries(OPTIONAL).filter(([, methods]) => methods.some(has));
  for (const [name, methods] of defined) {
    if (!methods.every(has)) throw new TypeError(`for ${name}, the sink needs ${methods.join(' and ')}`);
  }
  const names = defined.map(([name]) => name);
  if (String(names) !== String(guessed)) throw new TypeError(`${DEFINED_EXPORTS}[${names}]`);
}

/**
 * @param {Required<Sink>} sink
 * @param {Call} call
 * @param {(keyof typeof OPTIONAL)[]} exported The interfaces that the sink must implement.
 */
export function optionalExports(sink, call, exported = []) {
  checkExports(sink, exported);
  return {
    maintenance: {
      run: async (/** @type {bigint} */ committed) => {
        await call('maintain', () => sink.maintain(committed));
      },
    },
    readBack: {
      /** @type {(view: number, after: Uint8Array | undefined, max: number) => Promise<object>} */
      rows: (view, after, max) =>
        call('readBack', async ({ views }) => {
          const cursor = after && new TextDecoder().decode(after);
          return pageOf(await sink.readBack(views[view], cursor, max));
        }),
    },
    retirement: {
      belongings: () => call('belongings', async () => Array.from(await sink.belongings(), String)),
      /** @type {(expected: string, keepData: boolean) => Promise<void>} */
      retire: async (expected, keepData) => {
        await call('retire', () => sink.retire(expected, keepData));
      },
    },
  };
}

/**
 * @param {import('../index.js').Page} page
 * @returns {{ rows: string, next?: Uint8Array }}
 */
function pageOf(page) {
  const { rows, next } = page ?? {};
  const isLast = next === undefined || next === null;
  if ((typeof rows !== 'string' && !Array.isArray(rows)) || (!isLast && typeof next !== 'string')) {
    throw new TypeError('a page must have `rows`, an array or its JSON, and `next` must be a string');
  }
  return {
    rows: typeof rows === 'string' ? rows : `[${rows.map(membersJson)}]`,
    next: isLast ? undefined : new TextEncoder().encode(next),
  };
}

/** @type {(object: object) => string} */
const membersJson = (object) =>
  `{${Object.entries(object).map(([name, value]) => `${JSON.stringify(name)}:${valueJson(value)}`)}}`;

/**
 * Unlike `JSON.stringify`, this keeps -0, NaN, the infinities, BigInt and bytes.
 *
 * @param {unknown} value
 * @returns {string}
 */
function valueJson(value) {
  if (Array.isArray(value)) return `[${Array.from(value, valueJson)}]`;
  if (value instanceof Uint8Array) return `"${btoa(Array.from(value, (it) => String.fromCharCode(it)).join(''))}"`;
  const isPlain = value instanceof Object && Object.getPrototypeOf(value) === Object.prototype;
  if (isPlain && !('toJSON' in value)) return membersJson(value);
  const isText = typeof value === 'bigint' || (typeof value === 'number' && !isFinite(value));
  return Object.is(value, -0) ? '-0.0' : (JSON.stringify(isText ? String(value) : value) ?? 'null');
}
