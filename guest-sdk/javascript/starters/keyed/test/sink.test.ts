import assert from 'node:assert/strict';
import { test } from 'node:test';

import { fakeHttp, open, put } from 'mz-wasm-sink-sdk/testing';

import definition from '../src/sink.js';

test('a row is sent to the store', async () => {
  const { requests } = fakeHttp(() => ({ status: 204 }));
  const sink = await open(definition, {
    views: [{ name: 'items', key: ['id'], columns: { id: 'int32', name: 'text' } }],
    config: { url: 'http://127.0.0.1:7070/test' },
  });
  await sink.write([put({ id: 1, name: 'tea' })]);
  assert.equal(requests.length, 1);
  assert.match(requests[0].text, /"id":1,"name":"tea"/);
});
