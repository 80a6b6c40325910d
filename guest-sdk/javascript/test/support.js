// Functions that several test files use.

import { readFileSync } from 'node:fs';

import { open } from '../testing/index.js';

/** Test cases that the host and every other SDK must pass, too. */
export function vectors(name) {
  const file = new URL(`../../../conformance/fixtures/vectors/${name}.json`, import.meta.url);
  return JSON.parse(readFileSync(file, 'utf8'));
}

const TYPES = {
  boolean: 'boolean',
  smallint: 'int16',
  integer: 'int32',
  bigint: 'int64',
  uint2: 'uint16',
  uint4: 'uint32',
  oid: 'uint32',
  uint8: 'uint64',
  real: 'float32',
  'double precision': 'float64',
  numeric: 'numeric',
  mz_timestamp: 'mz-timestamp',
};

/** The column type for a type of the catalog. All others are sent as text. */
export const columnType = (sqlType) => TYPES[sqlType] ?? 'text';

/** Converts a value in Materialize's text form to the value in `change.row`. */
export function valueOf(text, type) {
  if (text === null) return null;
  if (type === 'boolean') return text === 't';
  if (type.startsWith('float')) return Number(text);
  return text;
}

/** A sink that only passes each batch to `look`. */
export function seeing(look) {
  return {
    describe: () => ({ name: 'seeing', version: '1', guarantee: 'convergent', envelope: 'upsert' }),
    open: () => undefined,
    checkpoint: () => undefined,
    write: look,
  };
}

/** Returns what `look` returns for these changes of one view. */
export async function seen(view, changes, look, options = {}) {
  let found;
  const sink = await open(
    seeing((batch) => {
      found = look(batch);
    }),
    { views: [view], sinkId: options.sinkId },
  );
  await sink.write(changes, options);
  return found;
}
