// Wraps an author's sink in the exports of a component.

import { Batch } from './batch.js';
import { SinkError, contractError } from './error.js';
import { adapt, forget, free } from './passed.js';
import { cancelOpen, finishOpen } from './requests.js';
import { begin } from './running.js';
import { settled } from './settled.js';
import { reportException } from './traceback.js';
import { configureJson } from './typed.js';

const DISPOSE = Symbol.dispose ?? Symbol.for('dispose');
const GUARANTEES = ['transactional', 'convergent', 'at-least-once'];
const ENVELOPES = ['upsert', 'diff'];
const NO_SETTINGS = { type: 'object', additionalProperties: false };

/**
 * Makes the exports of `materialize:sink/sink` from a sink object or class. `extend` makes those of
 * the optional interfaces, so that other components do not contain their code. `valueTypes` is
 * the contract's function of that name.
 */
export function component(author, extend, valueTypes) {
  const sink = typeof author === 'function' ? new author() : author;
  for (const method of ['describe', 'open', 'checkpoint', 'write']) {
    if (typeof sink?.[method] !== 'function') {
      throw new TypeError(`the default export has no method ${method}: it must be a sink`);
    }
  }
  // The build also runs this, so a wrong description is reported by the build.
  const description = checked(sink.describe());
  let context;

  const call = async (name, run) => {
    begin();
    forget();
    try {
      const result = await run();
      await finishOpen();
      return result;
    } catch (thrown) {
      await cancelOpen();
      if (!(thrown instanceof SinkError)) reportException(thrown);
      throw contractError(thrown, name);
    } finally {
      free();
    }
  };

  return {
    ...extend?.(sink, (name, run) => call(name, () => settled(run(context), name))),
    describe: () => description,
    open: (opened) =>
      call('open', async () => {
        adapt(opened);
        context = contextOf(opened, valueTypes);
        configureJson(context.views);
        return textOrNone(await settled(sink.open(context), 'open'));
      }),
    checkpoint: () =>
      call('checkpoint', async () => textOrNone(await settled(sink.checkpoint(), 'checkpoint'))),
    write: (batch, expected, next) =>
      call('write', async () => {
        try {
          await settled(sink.write(new Batch(batch, context), expected, next), 'write');
        } finally {
          // The engine never drops the resources that the host has lent.
          batch[DISPOSE]?.();
        }
      }),
    close: async () => {
      // `close` cannot return an error, and everything important is already committed.
      await call('close', () => settled(sink.close?.(), 'close')).catch(({ tag, val }) => {
        console.warn(`the sink could not be closed: ${val?.message ?? tag}`);
      });
    },
  };
}

function checked(description) {
  if (typeof description?.then === 'function') {
    throw new TypeError('describe() cannot be async: it is called while the component is built');
  }
  if (typeof description !== 'object' || description === null) {
    throw new TypeError(`describe() must return a description, but it returned ${description}`);
  }
  const { name, version, guarantee, envelope, netted = false, config = NO_SETTINGS } = description;
  const wrong = (what, found, allowed) =>
    new TypeError(`describe() returned the ${what} ${found}: choose one of ${allowed.join(', ')}`);
  if (typeof name !== 'string' || typeof version !== 'string') {
    throw new TypeError('describe() must return a name and a version, and both must be strings');
  }
  if (!GUARANTEES.includes(guarantee)) throw wrong('guarantee', guarantee, GUARANTEES);
  if (!ENVELOPES.includes(envelope)) throw wrong('envelope', envelope, ENVELOPES);
  const configSchema = JSON.stringify(config);
  return { name, version, guarantee, envelope, netted: Boolean(netted), configSchema };
}

/**
 * Converts the contract's context for authors: settings are parsed, and types and keys are names.
 */
function contextOf({ sinkId, config, views }, valueTypes) {
  const columnOf = (types) => ({ name, ty, nullable }, index) => {
    const column = { name, type: ty.tag, nullable };
    if (ty.tag === 'numeric' && ty.val !== undefined) column.scale = ty.val;
    if (ty.tag === 'other') column.sqlType = ty.val;
    if (types) column.valueType = JSON.parse(types[index].shape);
    return column;
  };
  return {
    sinkId,
    config: JSON.parse(config),
    views: views.map(({ name, columns, key }, view) => ({
      name,
      columns: columns.map(columnOf(valueTypes(view))),
      key: Array.from(key, (index) => columns[index].name),
    })),
  };
}

function textOrNone(checkpoint) {
  if (checkpoint === undefined || checkpoint === null) return undefined;
  if (typeof checkpoint === 'string') return checkpoint;
  throw new TypeError(`a checkpoint must be a string or undefined, not a ${typeof checkpoint}`);
}
