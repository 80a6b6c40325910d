// Makes a whole sink from `put` and `delete`, or from `send`. The host keeps the checkpoint.

import { SinkError, exceptionError, permanent, retryable } from './error.js';
import { forgetLastFailure, guarded, recordRejection } from './requests.js';
import { requestError, responseError } from './status.js';
import { reportException, reportHandled } from './traceback.js';
import { parseJson } from './typed.js';

/** @typedef {import('../index.js').Batch} Batch */
/** @typedef {import('../index.js').Change} Change */
/** @typedef {import('../index.js').Sink} Sink */
/** @typedef {import('../index.js').View} View */
/** @typedef {import('../index.js').SettingTypes} SettingTypes */
/** @typedef {import('../index.js').Settings<SettingTypes>} Settings */
/** @typedef {import('../index.js').KeyedSinkDefinition<SettingTypes>} Keyed */
/** @typedef {import('../index.js').EventSinkDefinition<SettingTypes>} Events */
/** @typedef {import('../types/define.js').PutContext<SettingTypes>} PutContext */

const MAX_BYTES = 1 << 20;
const MAX_ROWS = 1000;

/** The category of a dead letter that a repair writes once the target has a record for it. */
const AWAITS_RECORD = 'awaits-record';

const SETTING_TYPES = ['string', 'integer', 'number', 'boolean'];

const OVERWRITE = {
  type: 'boolean',
  default: false,
  description: 'Without `clear`, write a new snapshot over the old rows. Deleted rows remain.',
};

/**
 * @param {Keyed | Events} definition
 * @returns {Sink}
 */
export function defineSink(definition) {
  const has = (/** @type {string} */ name) => typeof Object(definition)[name] === 'function';
  const neverDeletes = Object(definition).neverDeletes === true;
  const isKeyed = has('put') && !has('send') && (neverDeletes ? !has('delete') && !has('clear') : has('delete'));
  const isEvents = has('send') && !['put', 'delete', 'clear', 'list'].some(has);
  if (typeof definition?.name !== 'string' || !(isKeyed || isEvents)) {
    throw new TypeError(
      'defineSink needs a name, and either `put` and `delete` (with optional `clear` and `list`) or `send`; with `neverDeletes: true`, it has neither `delete` nor `clear`',
    );
  }
  return isKeyed
    ? keyedSink(/** @type {Keyed} */ (definition))
    : eventSink(/** @type {Events} */ (definition));
}

/**
 * @param {Keyed} definition
 * @returns {Sink}
 */
function keyedSink(definition) {
  const { name, version = '0.1.0' } = definition;
  const [clear, list] = [definition.clear?.bind(definition), definition.list?.bind(definition)];
  const [create, remove] = [definition.createTarget?.bind(definition), definition.removeTarget?.bind(definition)];
  const schema = schemaOf({ ...definition.settings, overwrite_on_snapshot: OVERWRITE }, definition);
  // Only `clear` can replace rows of another shape.
  const config = {
    ...schema,
    'mz:leased': true,
    ...(clear && { 'mz:schema-changes': true }),
    ...(remove && { 'mz:removes-target': true }),
    ...(Boolean(definition.neverDeletes) && { 'mz:never-deletes': true }),
  };
  let settings = /** @type {Settings} */ ({});
  let views = /** @type {View[]} */ ([]);
  const created = /** @type {Set<string>} */ (new Set());

  /**
   * Creates the target on the first write, because commands that only read also open the sink.
   *
   * @param {View} view
   */
  async function ensureTarget(view) {
    if (!create || created.has(view.name)) return;
    await checked('createTarget', () => create(view, { settings, view, markHandled }));
    created.add(view.name);
  }

  /** @type {Sink} */
  const sink = {
    describe: () => ({
      name,
      version,
      guarantee: 'convergent',
      envelope: 'upsert',
      netted: true,
      config,
    }),
    open(context) {
      settings = withDefaults(context.config, schema);
      views = context.views;
      views.forEach(checkView);
      created.clear();
      return undefined;
    },
    checkpoint: () => undefined,
    async write(batch) {
      for (const view of batch.snapshotOf) {
        await ensureTarget(view);
        if (clear) {
          // `clear` may drop the table, for example to change its columns.
          created.delete(view.name);
          await checked('clear', () => clear(view, { settings, view, markHandled }));
          await ensureTarget(view);
          // Each attempt at a snapshot has a new generation, and an interrupted one leaves rows too.
        } else if (batch.generation > 1n && !settings.overwrite_on_snapshot && !definition.neverDeletes) {
          throw permanent(
            'snapshot-needs-clear',
            `view \`${view.name}\` needs a new snapshot, which would leave deleted rows in the target: add \`clear\` to the sink, or empty the target and set \`overwrite_on_snapshot = true\` in \`[sink]\``,
          );
        }
      }
      for (const changes of groupsOf(batch)) {
        const context = { settings, view: changes[0].view, markHandled };
        await ensureTarget(context.view);
        const { put, delete: deleted } = rowsOf(batch, changes);
        for (const rows of [put, deleted]) setDeclaredView(rows, context.view, definition.columns);
        // Deletes come first, because a new row may take a unique value from a deleted one.
        if (deleted.length > 0 && !definition.neverDeletes) {
          await deliver(batch, 'delete', (rejects) => definition.delete(deleted, { ...context, ...rejects }));
        }
        if (put.length > 0) {
          await deliver(batch, 'put', (rejects) => definition.put(put, { ...context, ...rejects }));
        }
      }
    },
  };
  if (list) {
    sink.readBack = (view, after, max) =>
      checked('list', () => list(view, { settings, view, after, max, markHandled }));
  }
  const retire = remove ?? clear;
  if (retire) {
    sink.belongings = () => views.map((view) => `rows of ${view.name}`);
    sink.retire = async (_, keepData) => {
      if (keepData) return;
      created.clear();
      for (const view of views) {
        await checked(remove ? 'removeTarget' : 'clear', () => retire(view, { settings, view, markHandled }));
      }
    };
  }
  return sink;
}

/**
 * @param {Events} definition
 * @returns {Sink}
 */
function eventSink(definition) {
  const { name, version = '0.1.0' } = definition;
  const schema = schemaOf(definition.settings ?? {}, definition);
  const config = { ...schema, ...(definition.previousRows && { 'mz:previous-rows': true }) };
  const EventClass = definition.previousRows ? PairedEvent : SinkEvent;
  let settings = /** @type {Settings} */ ({});
  return {
    describe: () => ({ name, version, guarantee: 'at-least-once', envelope: 'upsert', config }),
    open(context) {
      settings = withDefaults(context.config, schema);
      return undefined;
    },
    checkpoint: () => undefined,
    async write(batch) {
      const { resyncOf = [] } = batch;
      for (const changes of groupsOf(batch)) {
        const { view } = changes[0];
        const snapshot = batch.snapshotOf.includes(view);
        const resync = resyncOf.includes(view);
        const events = changes.map((change) => new EventClass(change, snapshot, resync));
        setDeclaredView(events, view, definition.columns);
        await deliver(batch, 'send', ({ reject }) => definition.send(events, { settings, view, reject, markHandled }));
        batch.acknowledge?.(changes[0], changes.length);
      }
    },
  };
}

class ChangedRow {
  /** @param {Change} change */
  constructor(change) {
    this._change = change;
  }

  get key() {
    return this._change.key;
  }

  get time() {
    return this._change.time;
  }

  get values() {
    return this._change.row;
  }

  get json() {
    return this._change.json;
  }

  /**
   * The values in the host's JSON, in a form that `JSON.stringify` keeps.
   *
   * @returns {object}
   */
  _serializable() {
    return parseJson(this._change.json, true);
  }
}

class KeyedRow extends ChangedRow {
  /**
   * @param {Change} change
   * @param {string} id
   */
  constructor(change, id) {
    super(change);
    this.id = id;
  }

  toJSON() {
    return { mz_id: this.id, ...this._serializable() };
  }
}

class SinkEvent extends ChangedRow {
  /**
   * @param {Change} change
   * @param {boolean} snapshot
   * @param {boolean} resync
   */
  constructor(change, snapshot, resync) {
    super(change);
    this.snapshot = snapshot;
    this.resync = resync;
  }

  get count() {
    return this._change.count;
  }

  get op() {
    return this._change.op;
  }

  get idempotencyKey() {
    return this._change.idempotencyKey;
  }

  toJSON() {
    const { view, op, time, count, idempotencyKey } = this._change;
    return {
      view: view.name,
      op,
      timestamp: jsonInteger(time),
      count: jsonInteger(count),
      snapshot: this.snapshot,
      ...(this.resync && { resync: true }),
      idempotency_key: idempotencyKey,
      row: this._serializable(),
    };
  }
}

/** An event of a sink with `previousRows`. The host appends three columns to each of its rows. */
class PairedEvent extends SinkEvent {
  /**
   * @param {Change} change
   * @param {boolean} snapshot
   * @param {boolean} resync
   */
  constructor(change, snapshot, resync) {
    super(change, snapshot, resync);
    const values = /** @type {{ mz_kind: string, mz_before: unknown, mz_changed: unknown }} */ (
      this._serializable()
    );
    const { mz_kind: kind, mz_before: before, mz_changed: changed, ...row } = values;
    this.kind = kind;
    this.before = unquoted(before);
    this.after = change.op === 'put' ? row : null;
    this.changed = unquoted(changed);
    this._row = row;
  }

  toJSON() {
    const { kind, before, after, changed } = this;
    return { ...super.toJSON(), row: this._row, kind, before, after, changed };
  }
}

/** @param {unknown} json Nested in the typed form, and inside a string in the text form. */
const unquoted = (json) => (typeof json === 'string' ? JSON.parse(json) : (json ?? null));

/** @param {bigint} value */
const jsonInteger = (value) => (value > 2n ** 53n ? String(value) : Number(value));

/**
 * @param {Batch} batch
 * @returns {Iterable<Change[]>}
 */
function* groupsOf(batch) {
  for (const changes of batch.chunks({ bytes: MAX_BYTES })) {
    for (let start = 0; start < changes.length; start += MAX_ROWS) {
      yield changes.slice(start, start + MAX_ROWS);
    }
  }
}

/**
 * @param {Batch} batch
 * @param {Change[]} changes
 * @returns {{ put: KeyedRow[], delete: KeyedRow[] }}
 */
function rowsOf(batch, changes) {
  const ids = batch.digests(changes.map((change) => change.keyText));
  /** @type {{ put: KeyedRow[], delete: KeyedRow[] }} */
  const rows = { put: [], delete: [] };
  changes.forEach((change, index) => rows[change.op].push(new KeyedRow(change, ids[index])));
  return rows;
}

/**
 * Calls a method that can reject rows. They become dead letters only if it succeeds, because a retry
 * may deliver them.
 *
 * @param {Batch} batch
 * @param {string} method
 * @param {(rejects: Pick<PutContext, 'reject' | 'waitForRecord'>) => unknown} call
 */
async function deliver(batch, method, call) {
  /** @type {[Change, string, string][]} */
  const rejections = [];
  /** @type {PutContext['reject']} */
  const add = (row, category, message) => {
    if (!(row instanceof ChangedRow) || typeof category !== 'string' || typeof message !== 'string') {
      throw permanent('invalid-reject', 'reject needs a row of this call, a category and a message');
    }
    rejections.push([row._change, category, message]);
  };
  await checked(method, () =>
    call({
      reject(row, category, message) {
        add(row, category, message);
        recordRejection();
      },
      waitForRecord: (row) => add(row, AWAITS_RECORD, 'the target has no record for this row yet'),
    }),
  );
  for (const rejection of rejections) batch.reject(...rejection);
}

function markHandled() {
  forgetLastFailure();
  reportHandled();
}

/**
 * Gives rows the name under which their view is declared, if the sink declares several.
 *
 * @param {ChangedRow[]} rows
 * @param {View} view
 * @param {object} [columns]
 */
function setDeclaredView(rows, { name }, columns = {}) {
  if (typeof Object.values(columns)[0] !== 'object') return;
  // In a real target, `test` and `dev` put the name of their run before that of the view.
  const declared = { view: Object.hasOwn(columns, name) ? name : name.slice(name.indexOf('_') + 1) };
  for (const row of rows) Object.assign(row, declared);
}

/** @param {View} view */
function checkView({ name, key, columns }) {
  if (key.length === 0 || columns.some((column) => column.name === 'mz_id')) {
    throw permanent(
      'invalid-config',
      `view \`${name}\` needs a key, the upsert envelope, and no column named \`mz_id\``,
    );
  }
}

/**
 * Calls a method of the author, and throws the error for a failed request.
 *
 * @template T
 * @param {string} method
 * @param {() => T | Promise<T>} call
 * @returns {Promise<T>}
 */
async function checked(method, call) {
  try {
    return await guarded(method, async () => {
      const result = await call();
      const responses = await responsesOf(result);
      const error = responses.map((response) => responseError(response, method)).find(Boolean);
      if (error) throw error;
      return result;
    });
  } catch (thrown) {
    if (!(thrown instanceof SinkError)) reportException(thrown);
    const error = requestError(thrown, method);
    if (!error) throw exceptionError(thrown, method, method === 'list' ? 'readBack' : 'write');
    if (error.kind !== 'unknown') throw error;
    // The host has the checkpoint, so there is nothing to read back.
    const { remedy, retryAfterMs } = error;
    throw retryable(error.code, error.message, { remedy, retryAfterMs });
  }
}

/**
 * Finishes the requests that a method has returned. A generator, such as that of `http.sendAll`, sends
 * nothing until it is run.
 *
 * @param {unknown} result
 * @returns {Promise<unknown[]>}
 */
async function responsesOf(result) {
  if (Array.isArray(result)) return Promise.all(result);
  const iterator = Object(result);
  if (typeof iterator.next !== 'function') return [result];
  if (Symbol.iterator in iterator) return Promise.all(iterator);
  if (!(Symbol.asyncIterator in iterator)) return [result];
  const responses = [];
  for await (const response of iterator) responses.push(response);
  return responses;
}

/**
 * @param {SettingTypes} settings
 * @param {{ typedValues?: boolean, singletonKey?: boolean, columns?: object }} definition
 * @returns {{ properties: Record<string, object>, [keyword: string]: unknown }}
 */
function schemaOf(settings, { typedValues, singletonKey, columns }) {
  /** @type {Record<string, object>} */
  const properties = {};
  for (const [name, type] of Object.entries(settings)) {
    if (typeof type === 'string' ? !SETTING_TYPES.includes(type) : type?.constructor !== Object) {
      throw new TypeError(
        `the setting ${name} must be a JSON Schema or one of ${SETTING_TYPES.join(', ')}`,
      );
    }
    properties[name] = typeof type === 'string' ? { type } : type;
  }
  const required = Object.keys(properties).filter((name) => !('default' in properties[name]));
  const key = singletonKey ? { 'mz:singleton-key': true } : {};
  const schema = { type: 'object', properties, required, additionalProperties: false, ...key };
  if (columns) return { ...schema, 'mz:typed-values': true, 'mz:columns': columns };
  return typedValues ? { ...schema, 'mz:typed-values': true } : schema;
}

/**
 * @param {object} config
 * @param {{ properties: Record<string, object> }} schema
 * @returns {Settings}
 */
function withDefaults(config, { properties }) {
  const defaults = Object.entries(properties).flatMap(([name, schema]) =>
    'default' in schema ? [[name, schema.default]] : [],
  );
  return { ...Object.fromEntries(defaults), ...config };
}
