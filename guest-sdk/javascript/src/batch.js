// The rows of one write, pulled piece by piece from the host as JSON.
//
// The code that runs for each row uses plain fields and counting loops. The engine of a component
// has no compiler, so private fields and `for ... of` would take several times as long as
// everything else.

import { asked } from './asked.js';
import { permanent, retryable } from './error.js';
import { correlationText, idempotencyText } from './keys.js';
import { textOf } from './text.js';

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

/**
 * The host writes larger values than 2^53 as text, so values of these types are always text or
 * BigInt.
 */
const WIDE = ['int64', 'uint64', 'mz-timestamp'];
const FLOATS = ['float32', 'float64'];

/**
 * The separator between two rows. It cannot occur inside a text, because quotes are escaped there.
 */
const BETWEEN_ROWS = '}},{"i":';
const BEFORE_VALUES = '"row":';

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
      wide: namesOf(view, WIDE),
      floats: namesOf(view, FLOATS),
      key: view.columns.filter((column) => view.key.includes(column.name)),
    }));
    // The order of the key columns can differ from the order of the view's columns.
    for (const layout of layouts) {
      const place = (column) => layout.view.key.indexOf(column.name);
      layout.key.sort((a, b) => place(a) - place(b));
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

  *chunks({ bytes = CHUNK, bigint = false } = {}) {
    for (;;) {
      const text = asked(REFUSALS, () => this.#host.nextJson(bytes));
      if (text === undefined || text === null) return;
      const rows = JSON.parse(text);
      const chunk = { ...this.#shared, host: this.#host, bigint, text, rows: rows.length, keys: [] };
      const changes = rows.map((row, index) => new Change(row, index, chunk));
      chunk.changes = changes;
      if (byteLength(text) <= bytes) yield changes;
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
    if (!this.#host.origin) {
      throw permanent(
        'old-contract',
        'batch.origin needs contract 0.1.1: export materialize:sink/sink@0.1.1 in wit/world.wit',
      );
    }
    const index = this.#shared.layouts.findIndex((layout) => layout.view.name === name);
    return index < 0 ? undefined : this.#host.origin(index);
  }

  rewind() {
    this.#host.rewind();
  }

  digest(text) {
    return hashes(this.#host, text).slice(0, HASH);
  }

  reject(change, category, message) {
    asked(REFUSALS, () => this.#host.reject(BigInt(change.position), category, message));
  }
}

export class Change {
  constructor(raw, index, chunk) {
    const layout = chunk.layouts[raw.view];
    this.op = raw.op;
    this.view = layout.view;
    this._raw = raw;
    this._index = index;
    this._chunk = chunk;
    this._layout = layout;
  }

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
    this._row ??= exact(this._raw.row, this._layout, this._chunk.bigint ? BigInt : String);
    return this._row;
  }

  get json() {
    const chunk = this._chunk;
    chunk.parts ??= partsOf(chunk);
    const part = chunk.parts[this._index];
    const values = part.slice(part.indexOf(BEFORE_VALUES) + BEFORE_VALUES.length);
    return this._index === chunk.rows - 1 ? values : `${values}}`;
  }

  get size() {
    return byteLength(this.json);
  }

  get key() {
    const { key } = this._layout;
    const { row } = this._raw;
    const texts = [];
    for (let index = 0; index < key.length; index += 1) {
      texts.push(textOf(row[key[index].name], key[index].type));
    }
    return texts;
  }

  get keyText() {
    return JSON.stringify(this.key);
  }

  get idempotencyKey() {
    return keyAt(this._chunk, 2 * this._index);
  }

  get correlationKey() {
    return keyAt(this._chunk, 2 * this._index + 1);
  }

  _names() {
    const { sinkId } = this._chunk;
    const { isSnapshot } = this._layout;
    const { view, key, ordinal } = this;
    return { sinkId, isSnapshot, view, time: this._raw.ts, key, ordinal };
  }
}

/** Makes the values exact that the host wrote as text. `row` comes from `JSON.parse`. */
function exact(row, { wide, floats }, integer) {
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
function keyAt({ host, changes, keys }, index) {
  const piece = Math.floor(index / (2 * KEYED));
  if (keys[piece] === undefined) {
    const texts = [];
    for (const change of changes.slice(piece * KEYED, (piece + 1) * KEYED)) {
      const names = change._names();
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
 * Returns the text of each row up to the end of its values. All but the last lack a closing brace.
 */
function partsOf({ text, rows }) {
  const parts = text.slice(0, -'}]'.length).split(BETWEEN_ROWS);
  if (parts.length !== rows) {
    throw permanent('malformed-rows', 'the host sent rows in a form that this SDK does not know');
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
