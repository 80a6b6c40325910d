import assert from 'node:assert/strict';
import { test } from 'node:test';

import { fakeHttp, open, put, remove } from 'mz-wasm-sink-sdk/testing';

import Sink from '../src/sink.js';
import type { TestView } from 'mz-wasm-sink-sdk/testing';

const items: TestView = { name: 'items', key: ['id'], columns: { id: 'int64', price: 'numeric' } };

test('a batch is stored with its checkpoint last', async () => {
  let version = 0;
  const { requests } = fakeHttp(({ method }) => {
    if (method === 'GET') return { status: 404 };
    version += 1;
    return { status: 204, headers: { etag: `"${version}"` } };
  });
  const config = { url: 'http://127.0.0.1:7070', store: 'test' };
  const sink = await open(Sink, { views: [items], config });
  await sink.write([put({ id: 1, price: '1.50' }), remove({ id: 2 })], { next: 'checkpoint 1' });
  const changes = requests.filter(({ method }) => method === 'PATCH');
  assert.deepEqual(
    changes.map(({ text }) => text),
    [
      '{"set":{"items/[\\"1\\"]":{"id":1,"price":"1.50"},"items/[\\"2\\"]":null}}',
      '{"set":{"checkpoint":"checkpoint 1"}}',
    ],
  );
});
