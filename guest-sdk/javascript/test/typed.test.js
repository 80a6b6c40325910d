import assert from 'node:assert/strict';
import { test } from 'node:test';

import { defineSink } from '../index.js';
import { component } from '../src/component.js';
import { open, put } from '../testing/index.js';

async function events(columns, changes, { typedValues = true, previousRows } = {}) {
  const found = [];
  const sink = defineSink({ name: 'a', typedValues: true, previousRows, send: (all) => found.push(...all) });
  await (await open(sink, { views: [{ name: 'v', key: ['k'], columns }], typedValues })).write(changes);
  return found;
}

test('elements are native values, and an event keeps the JSON of the host', async () => {
  for (const [type, sent, expected] of [
    ['bytes', 'AP8=', Uint8Array.of(0, 255)],
    [{ array: 'int64' }, [[1, '9007199254740993', null]], [['1', '9007199254740993', null]]],
    [{ list: { list: 'float64' } }, [['NaN'], null], [[NaN], null]],
    [{ list: { map: 'float32' } }, [{ a: 'Infinity' }], [{ a: Infinity }]],
    [{ record: [['a', 'int64'], ['b', 'json']] }, { a: 1, b: [1] }, { a: '1', b: [1] }],
    [{ map: 'int64' }, '{undecoded', '{undecoded'],
  ]) {
    const [event] = await events({ k: 'int32', c: type }, [put({ c: sent })]);
    assert.deepEqual(event.values.c, expected);
    assert.deepEqual(event.toJSON().row.c, sent);
  }
});

test('nested JSON cannot imitate a row', async () => {
  const rows = [1, 2].map((k) => ({ k, c: [{ i: 0, row: {} }, { i: 1, row: {} }] }));
  const found = await events({ k: 'int32', c: 'json' }, rows.map((row) => put(row)));
  assert.deepEqual(found.map(({ json }) => JSON.parse(json)), rows);
});

test('keys are the same in both forms', async () => {
  const columns = { k: { array: 'int32' } };
  const [text] = await events(columns, [put({ k: '{1}' })], { typedValues: false });
  const [typed] = await events(columns, [put({ k: [1] }, { key: ['{1}'] })]);
  assert.deepEqual([typed.key, typed.idempotencyKey], [text.key, text.idempotencyKey]);
});

test('previous rows are nested', async () => {
  const columns = { k: 'int32', mz_kind: 'text', mz_before: 'json', mz_changed: 'json' };
  const row = { k: 1, mz_kind: 'update', mz_before: { k: 1 }, mz_changed: [] };
  const [event] = await events(columns, [put(row)], { previousRows: true });
  assert.deepEqual([event.before, event.changed], [{ k: 1 }, []]);
});

test('only a sink that asks for typed values declares them', () => {
  assert.doesNotMatch(component(defineSink({ name: 'a', send() {} })).describe().configSchema, /typed/);
  assert.match(component(defineSink({ name: 'a', typedValues: true, send() {} })).describe().configSchema, /typed/);
});
