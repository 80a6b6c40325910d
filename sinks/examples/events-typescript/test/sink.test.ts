import assert from 'node:assert/strict';
import { test } from 'node:test';

import { fakeHttp, open, put } from 'mz-wasm-sink-sdk/testing';

import Events from '../src/sink.js';

test('a change that is sent again has the same idempotency key', async () => {
  const statuses = [503, 204];
  const { requests } = fakeHttp(() => ({ status: statuses.shift() }));
  const sink = await open(Events, {
    views: [{ name: 'orders', key: ['id'], columns: { id: 'int32' } }],
    config: { url: 'https://api.example/hook' },
  });
  await assert.rejects(sink.write([put({ id: 7 })]), { kind: 'retryable' });
  await sink.write([put({ id: 7 })]);
  const [first, second] = requests.map(({ headers }) => headers['idempotency-key']);
  assert.match(first ?? '', /^[0-9a-f]{64}$/);
  assert.equal(second, first);
  assert.deepEqual(requests[1]?.json(), { op: 'put', row: { id: 7 } });
});
