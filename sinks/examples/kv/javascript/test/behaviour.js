// What the sink does, the same for the one in TypeScript.

import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';

import { maybeSent, open, put, remove } from 'mz-wasm-sink-sdk/testing';

import { Store } from './store.js';

const views = [
  { name: 'items', key: ['id'], columns: { id: 'int64', price: 'numeric', weight: 'float64' } },
  { name: 'items/old', key: ['a', 'b'], columns: { a: 'text', b: 'boolean' } },
];
const config = { url: 'http://127.0.0.1:7070', store: 'shop one' };

export function behaves(KvSink) {
  let store;
  beforeEach(() => {
    store = new Store('/stores/shop%20one');
  });

  test('rows are stored exactly, by view and key, and go when they are deleted', async () => {
    const sink = await open(KvSink, { views, config });
    await sink.write([
      put({ id: '9007199254740993', price: '1.50', weight: -0 }),
      put({ id: 2, price: null, weight: NaN }),
      put({ a: 'x"', b: true }, { view: 'items/old' }),
    ]);
    await sink.write([remove({ id: 2 })], { next: 'second' });
    assert.deepEqual(store.texts(), {
      'items/["9007199254740993"]': '{"id":"9007199254740993","price":"1.50","weight":-0.0}',
      'items/old/["x\\"","t"]': '{"a":"x\\"","b":true}',
      checkpoint: '"second"',
    });
  });

  test('a snapshot replaces its own view', async () => {
    const sink = await open(KvSink, { views, config });
    await sink.write([put({ id: 1 }), put({ a: 'x', b: false }, { view: 'items/old' })]);
    await sink.write([put({ id: 2 })], { snapshotOf: ['items'] });
    assert.deepEqual(Object.keys(store.texts()).sort(), [
      'checkpoint',
      'items/["2"]',
      'items/old/["x","f"]',
    ]);
  });

  test('a worker that was overtaken changes nothing', async () => {
    const [older, newer] = [
      await open(KvSink, { views, config }),
      await open(KvSink, { views, config }),
    ];
    await newer.write([put({ id: 1 })], { next: 'of the newer' });
    await assert.rejects(older.write([put({ id: 2 })]), {
      kind: 'conflict',
      found: 'of the newer',
    });
    // In the middle of a write as well.
    store.before = () => {
      store.before = undefined;
      store.change('{"set":{"checkpoint":"third"}}');
    };
    await assert.rejects(newer.write([put({ id: 3 })]), { kind: 'unknown', code: 'overtaken' });
    assert.equal(await newer.checkpoint(), 'third');
    assert.deepEqual(Object.keys(store.texts()).sort(), ['checkpoint', 'items/["1"]']);
  });

  test('a lost answer is unknown, and the next write sees what was stored', async () => {
    const sink = await open(KvSink, { views, config });
    store.after = () => {
      store.after = undefined;
      throw maybeSent();
    };
    await assert.rejects(sink.write([put({ id: 1 })], { next: 'lost' }), { kind: 'unknown' });
    assert.equal(await sink.checkpoint(), undefined);
    await sink.write([put({ id: 1 })], { next: 'again' });
    assert.equal(await sink.reopen(), 'again');
  });

  test('a row that is too large is refused, and its older value goes', async () => {
    const sink = await open(KvSink, { views, config });
    const small = put({ id: 1, price: '1' });
    await sink.write([small, put({ id: 2, price: '2' })]);
    const { rejected } = await sink.write([small, put({ id: 2, price: '9'.repeat(300_000) })]);
    assert.deepEqual(
      rejected.map(({ row, category }) => [row, category]),
      [[1, 'too-large']],
    );
    assert.deepEqual(Object.keys(store.texts()), ['items/["1"]', 'checkpoint']);
  });
}
