// The rows of one write, pulled piece by piece from the host as JSON.
//
// The code that runs for each row uses plain fields and counting loops. The engine of a component
// has no compiler, so private fields and `for ... of` would take several times as long as
// everything else.

import { asked } from './asked.js';
import { permanent, retryable } from './error.js';
import { correlationText, idempotencyText } from './keys.js';
import { textOf } from './text.js';
import { FLOATS, WIDE, parseJson, readerOf } from './typed.js';

/** The sink error for each refusal of the host. */
const REFUSALS = {
  'source-lost': (text) => retryable('source-lost', text),
  limit: (text) => permanent('batch-limit', text),
};

/** How much is pulled at once by default, in bytes. */
const CHUNK = 1 << 20;

/** So many changes get their keys at once. */
const KEYED = 256;

/** Length of a hash in hex. */
const HASH = 64;

const INTEGERS = [...WIDE, 'int16', 'int32', 'uint16', 'uint32'];

/**
 * The separator between two rows in the text form. It cannot occur inside a text, because quotes are
 * escaped there.
 */
const BETWEEN_ROWS = '},{"i":';
const BEFORE_VALUES = ',"row":';

const encoder = new TextEncoder();

export class Batch {
  #host;
  #info;
  #shared;

  /** `host` is the contract's batch, and `context` is what the sink was opened with. */
  constructor(host, { sinkId, views }) {
    this.#host = host;
    this.#info = host.info();
    const snapshots = new Set(this.#info.snapshotOf);
    const layouts = views.map((view, index) => ({
      view,
      isSnapshot: snapshots.has(index),
      isTyped: view.columns.some((column) => column.valueType),
      wide: namesOf(view, WIDE),
      floats: namesOf(view, FLOATS),
      key: view.columns.filter((column) => view.key.includes(column.name)),
    }));
    // The order of the key columns can differ from the order of the view's columns.
    for (const layout of layouts) {
      const place = (column) => layout.view.key.indexOf(column.name);
      layout.key.sort((a, b) => place(a) - place(b));
      const [first, second] = layout.key;
      layout.integerKey = !second && INTEGERS.includes(first?.type) ? first.name : undefined;
    }
    this.#shared = { sinkId, layouts };
  }

  get lower() {
    return this.#info.lower;
  }
  get upper() {
    return this.#info.upper;
  }
  get committed() {
    return this.#info.committed;
  }
  get generation() {
    return this.#info.generation;
  }
  get epoch() {
    return this.#info.epoch;
  }
  get rows() {
    return Number(this.#info.rows);
  }
  get snapshotOf() {
    return this.#shared.layouts.filter((layout) => layout.isSnapshot).map((layout) => layout.view);
  }
  get resyncOf() {
    const views = this.#shared.layouts.map((layout) => layout.view);
    return views.filter((_, index) => this.#host.isResync(index));
  }

  *chunks({ bytes = CHUNK, bigint = false } = {}) {
    for (;;) {
      const text = asked(REFUSALS, () => this.#host.nextJson(bytes));
      if (text === undefined || text === null) return;
      const rows = parseJson(text);
      if (rows.length === 0) continue;
      const { sinkId, layouts } = this.#shared;
      const chunk = new Chunk(this.#host, sinkId, layouts[rows[0].view], bigint, text, rows);
      const changes = changesOf(chunk);
      // One UTF-16 code unit takes at most three bytes.
      if (3 * text.length <= bytes || byteLength(text) <= bytes) yield changes;
      else yield* pieces(changes, bytes);
    }
  }

  *changes(options) {
    for (const chunk of this.chunks(options)) {
      for (let index = 0; index < chunk.length; index += 1) yield chunk[index];
    }
  }

  [Symbol.iterator]() {
    return this.changes();
  }

  origin({ name }) {
    const index = this.#shared.layouts.findIndex((layout) => layout.view.name === name);
    return index < 0 ? undefined : this.#host.origin(index);
  }

  acknowledge(change, count = 1) {
    this.#host.acknowledge(BigInt(change.position), BigInt(count));
  }

  rewind() {
    this.#host.rewind();
  }

  digest(text) {
    return hashes(this.#host, text).slice(0, HASH);
  }

  digests(texts) {
    return texts.length === 0 ? [] : hashes(this.#host, texts.join('\n')).split('\n', texts.length);
  }

  reject(change, category, message) {
    asked(REFUSALS, () => this.#host.reject(BigInt(change.position), category, message));
  }
}

/** The rows of one pull, which are all of one view. */
class Chunk {
  constructor(host, sinkId, layout, bigint, text, rows) {
    this.host = host;
    this.sinkId = sinkId;
    this.layout = layout;
    this.integerKey = layout.integerKey;
    this.integer = bigint ? BigInt : String;
    this.readers = layout.view.columns
      .filter(({ type, valueType }) => valueType && (type === 'other' || type === 'bytes'))
      .map(({ name, valueType }) => ({ name, read: readerOf(valueType, this.integer) }))
      .filter(({ read }) => read);
    this.text = text;
    this.rows = rows;
    this.parts = undefined;
    this.keys = [];
  }
}

/** An object literal takes a third less time than a constructor. */
function changesOf(chunk) {
  const { rows } = chunk;
  const { view } = chunk.layout;
  const { prototype } = Change;
  const changes = rows.slice();
  for (let index = 0, count = rows.length; index < count; index += 1) {
    const raw = rows[index];
    changes[index] = { __proto__: prototype, op: raw.op, view, _raw: raw, _index: index, _chunk: chunk };
  }
  return changes;
}

export class Change {
  get position() {
    return this._raw.i;
  }

  get ordinal() {
    return this._raw.ord;
  }

  get time() {
    return BigInt(this._raw.ts);
  }

  get count() {
    return BigInt(this._raw.n);
  }

  get row() {
    this._row ??= exact(this._raw.row, this._chunk);
    return this._row;
  }

  get json() {
    return (this._chunk.parts ??= partsOf(this._chunk))[2 * this._index + 1];
  }

  get size() {
    return byteLength(this.json);
  }

  get key() {
    return this._raw.key?.slice() ?? keyOf(this._raw.row, this._chunk.layout);
  }

  get keyText() {
    const name = this._chunk.integerKey;
    const value = name === undefined ? null : this._raw.row[name];
    return value === null ? JSON.stringify(this.key) : `["${value}"]`;
  }

  get idempotencyKey() {
    return keyAt(this._chunk, 2 * this._index);
  }

  get correlationKey() {
    return keyAt(this._chunk, 2 * this._index + 1);
  }
}

function keyOf(row, { key }) {
  const texts = [];
  for (let index = 0; index < key.length; index += 1) {
    texts.push(textOf(row[key[index].name], key[index].type));
  }
  return texts;
}

/** Makes the values exact that the host wrote as text. `row` comes from `JSON.parse`. */
function exact(row, { layout: { wide, floats }, integer, readers }) {
  for (let index = 0; index < readers.length; index += 1) {
    const { name, read } = readers[index];
    if (row[name] !== null) row[name] = read(row[name]);
  }
  for (let index = 0; index < wide.length; index += 1) {
    const name = wide[index];
    if (row[name] !== null) row[name] = integer(row[name]);
  }
  for (let index = 0; index < floats.length; index += 1) {
    const name = floats[index];
    if (typeof row[name] === 'string') row[name] = Number(row[name]);
  }
  return row;
}

/** Each change has two keys, one after the other. */
function keyAt(chunk, index) {
  const { host, sinkId, layout, rows, keys } = chunk;
  const piece = Math.floor(index / (2 * KEYED));
  if (keys[piece] === undefined) {
    const { isSnapshot, view } = layout;
    const texts = [];
    for (const { ts, ord, key, row } of rows.slice(piece * KEYED, (piece + 1) * KEYED)) {
      const names = { sinkId, isSnapshot, view, time: ts, key: key ?? keyOf(row, layout), ordinal: ord };
      texts.push(idempotencyText(names), correlationText(names));
    }
    keys[piece] = hashes(host, texts.join('\n'));
  }
  const at = (index % (2 * KEYED)) * (HASH + 1);
  return keys[piece].slice(at, at + HASH);
}

/** The engine has no compiler, so the host does this. */
function hashes(host, lines) {
  return asked(REFUSALS, () => host.hashLines(lines));
}

/**
 * Returns two texts for each row: what precedes its values, and its values. Splitting the whole text
 * is native code, whereas `slice` is interpreted.
 */
function partsOf({ text, rows, layout }) {
  const body = text.slice(0, -'}]'.length);
  // Typed values can contain both separators, so each row has a line.
  if (layout.isTyped) {
    const parts = body.replaceAll('},\n', BEFORE_VALUES).split(BEFORE_VALUES);
    if (parts.length === 2 * rows.length) return parts;
    return body.split('},\n').flatMap((line) => line.replace(BEFORE_VALUES, '\n').split('\n'));
  }
  // A column can have the separator's name, but its value never is an object.
  const parts = layout.view.columns.some(({ name }) => name === 'row')
    ? body.replaceAll(`${BEFORE_VALUES}{`, `${BETWEEN_ROWS}{`).split(BETWEEN_ROWS)
    : body.replaceAll(BETWEEN_ROWS, BEFORE_VALUES).split(BEFORE_VALUES);
  if (parts.length !== 2 * rows.length) {
    throw permanent('malformed-rows', 'the host sent rows in a format that this SDK does not support');
  }
  return parts;
}

/**
 * The host estimates the size from the average row, so a few long rows can exceed the requested
 * size.
 */
function* pieces(changes, bytes) {
  let piece = [];
  let size = 0;
  for (const change of changes) {
    size += change.size;
    if (piece.length > 0 && size > bytes) {
      yield piece;
      piece = [];
      size = change.size;
    }
    piece.push(change);
  }
  yield piece;
}

function byteLength(text) {
  return encoder.encode(text).length;
}

function namesOf(view, types) {
  return view.columns.filter((column) => types.includes(column.type)).map((column) => column.name);
}
