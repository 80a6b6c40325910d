// The contract's batch with rows in memory, written exactly as the host writes them.

import { createHash } from 'node:crypto';

import { floatText } from '../src/text.js';

const INTEGERS = ['int16', 'int32', 'int64', 'uint16', 'uint32', 'uint64', 'mz-timestamp'];
const EXACT = 2n ** 53n;

export class MemoryBatch {
  #rows;
  #info;
  #resyncs;
  #separator;
  #next = 0;
  rejected = [];

  constructor(changes, { views, lower, upper, snapshotOf, resyncOf = [], isFirst, generation }) {
    this.#resyncs = views.map(({ name }) => resyncOf.includes(name));
    this.#separator = views[0]?.valueTypes ? ',\n' : ',';
    const ordinals = new Map();
    this.#rows = changes.map((change, position) => {
      const view =
        change.view === undefined ? 0 : views.findIndex(({ name }) => name === change.view);
      if (view < 0) throw new Error(`there is no view ${change.view}`);
      const time = change.time ?? upper - 1n;
      const place = `${view} ${time}`;
      const ordinal = ordinals.get(place) ?? 0;
      ordinals.set(place, ordinal + 1);
      return { view, text: rowText({ ...change, position, view, time, ordinal }, views[view]) };
    });
    const count = BigInt(changes.length);
    this.#info = {
      lower,
      upper,
      committed: isFirst ? undefined : lower,
      generation,
      epoch: 1n,
      rows: count,
      bytes: count * 100n,
      snapshotOf: Uint32Array.from(snapshotOf, (name) =>
        views.findIndex((view) => view.name === name),
      ),
    };
  }

  info() {
    return this.#info;
  }

  nextJson(maxBytes) {
    const rows = this.#rows.slice(this.#next);
    if (rows.length === 0) return undefined;
    let bytes = 0;
    const end = rows.findIndex(({ view, text }, index) => {
      bytes += text.length;
      return index > 0 && (bytes > maxBytes || view !== rows[0].view);
    });
    const taken = end < 0 ? rows : rows.slice(0, end);
    this.#next += taken.length;
    return `[${taken.map(({ text }) => text).join(this.#separator)}]`;
  }

  hashLines(text) {
    const hash = (line) => createHash('sha256').update(line).digest('hex');
    return text
      .split('\n')
      .map((line) => `${hash(line)}\n`)
      .join('');
  }

  origin(view) {
    return `origin-${view}`;
  }

  acknowledge() {}

  isResync(view) {
    return this.#resyncs[view] ?? false;
  }

  rewind() {
    this.#next = 0;
  }

  reject(row, category, message) {
    this.rejected.push({ row: Number(row), category, message });
  }
}

function rowText({ op, key, row, count = 1n, position, view, time, ordinal }, { columns, valueTypes }) {
  const values = columns.map(({ name, ty }) => {
    const isNested = valueTypes && ['json', 'other'].includes(ty.tag);
    return `${hostString(name)}:${isNested ? JSON.stringify(row[name] ?? null) : token(row[name], ty.tag, name)}`;
  });
  const textKey = key ? `"key":${JSON.stringify(key)},` : '';
  const head = `"i":${position},"view":${view},"ts":${integer(time)},"ord":${ordinal}`;
  return `{${head},"op":"${op}","n":${integer(count)},${textKey}"row":{${values.join(',')}}}`;
}

/** Writes a value as the host would write it in JSON. */
export function token(value, type, name = 'the column') {
  if (value === null || value === undefined) return 'null';
  if (INTEGERS.includes(type)) return integer(value);
  if (type === 'boolean' && typeof value === 'boolean') return String(value);
  if (['float32', 'float64'].includes(type) && typeof value === 'number') {
    if (Object.is(value, -0)) return '-0.0';
    const text = floatText(value, type === 'float32');
    return Number.isFinite(value) ? text : `"${text}"`;
  }
  if (typeof value !== 'string' || type === 'boolean' || type.startsWith('float')) {
    throw new TypeError(
      `${name} has the type ${type}, but its value in this test is a ${typeof value}`,
    );
  }
  return hostString(value);
}

function integer(value) {
  const number = BigInt(value);
  return number > EXACT || number < -EXACT ? `"${number}"` : String(number);
}

/** The host does not use the short escapes for backspace and form feed. */
function hostString(text) {
  const forms = { '\\b': '\\u0008', '\\f': '\\u000c' };
  return JSON.stringify(text).replace(/\\./g, (escape) => forms[escape] ?? escape);
}
