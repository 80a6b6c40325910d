import assert from 'node:assert/strict';
import { test } from 'node:test';

import { defineSink } from '../index.js';
import { open, put, remove } from '../testing/index.js';

const views = [{ name: 'items', key: ['id'], columns: { id: 'int32' } }];

test('a target is created before the first write and after `clear`, and removed by `retire`', async () => {
  const calls = [];
  const methods = ['createTarget', 'removeTarget', 'clear', 'put', 'delete'];
  const definition = Object.fromEntries(methods.map((name) => [name, () => void calls.push(name)]));
  const defined = defineSink({ name: 'test', ...definition });
  const sink = await open(defined, { views });
  assert.deepEqual(calls, []);
  await sink.write([put({ id: 1 })]);
  await sink.write([put({ id: 2 })]);
  await sink.write([], { snapshotOf: ['items'] });
  await defined.retire('', true);
  await defined.retire('', false);
  assert.deepEqual(calls, ['createTarget', 'put', 'put', 'clear', 'createTarget', 'removeTarget']);
});

test('a sink can say that it never deletes, and let a row wait for its record', async () => {
  const definition = { name: 'test', put: (rows, { waitForRecord }) => waitForRecord(rows[0]) };
  assert.throws(() => defineSink(definition), TypeError);
  assert.throws(() => defineSink({ ...definition, neverDeletes: true, clear() {} }), TypeError);
  const defined = defineSink({ ...definition, neverDeletes: true });
  assert.equal(defined.describe().config['mz:never-deletes'], true);
  const { rejected } = await (await open(defined, { views })).write([put({ id: 1 }), remove({ id: 2 })]);
  assert.deepEqual(rejected.map(({ category }) => category), ['awaits-record']);
});
