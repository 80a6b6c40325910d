import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';

import { defineSink, http, permanent } from '../index.js';
import { fakeHttp, maybeSent, notSent, open, put, remove } from '../testing/index.js';

const items = { name: 'items', key: ['id'], columns: { id: 'int64', v: 'text' } };
const users = { ...items, name: 'users' };
const url = 'http://example.com/secret-key';

/** Opens a keyed sink that records its calls. */
async function recording(methods = {}, options = {}) {
  const calls = [];
  const record = (name) => (rows, context) => void calls.push({ name, rows, ...context });
  const definition = { name: 'test', put: record('put'), delete: record('delete'), ...methods };
  if (methods.clear === true) definition.clear = record('clear');
  const sink = await open(defineSink(definition), { views: [items, users], ...options });
  return { sink, calls, order: () => calls.map(({ name, view }) => `${name} ${view.name}`) };
}

const failure = async (method) =>
  (await recording({ put: method })).sink.write([put({ id: 1 })]).then(
    () => undefined,
    (error) => error,
  );

test('rows have an id, a key and exact values', async () => {
  const { sink, calls } = await recording();
  await sink.write([put({ id: 2n ** 53n + 1n, v: 'a' }), remove({ id: 2 })]);
  const [{ rows: keys }, { rows }] = calls;
  const id = (text) => createHash('sha256').update(text).digest('hex');
  assert.deepEqual([keys[0].id, keys[0].key], [id('["2"]'), ['2']]);
  const values = { id: '9007199254740993', v: 'a' };
  assert.deepEqual([rows[0].values, rows[0].json], [values, JSON.stringify(values)]);
  assert.deepEqual(JSON.parse(JSON.stringify(rows)), [
    { mz_id: id('["9007199254740993"]'), ...values },
  ]);
});

test('puts and deletes have the timestamp of their change', async () => {
  const { sink, calls } = await recording();
  await sink.write([put({ id: 1 }, { time: 7n }), remove({ id: 2 }, { time: 8n })]);
  assert.deepEqual(
    calls.map(({ rows }) => rows[0].time),
    [8n, 7n],
  );
});

test('a call has one view, at most 1,000 rows and about 1 MiB', async () => {
  const { sink, calls } = await recording();
  const many = Array.from({ length: 2001 }, (_, id) => put({ id }));
  const large = [1, 2, 3].map((id) => put({ id, v: 'x'.repeat(400_000) }, { view: 'users' }));
  await sink.write([...many, ...large]);
  assert.deepEqual(
    calls.map(({ view, rows }) => `${view.name} ${rows.length}`),
    ['items 1000', 'items 1000', 'items 1', 'users 2', 'users 1'],
  );
});

test('clear precedes every snapshot, and is what retires the sink', async () => {
  const { sink, order } = await recording({ clear: true });
  await sink.write([put({ id: 1 })], { snapshotOf: ['items'] });
  await sink.write([], { snapshotOf: ['users'], generation: 2n });
  assert.deepEqual(await sink.belongings(), ['rows of items', 'rows of users']);
  await sink.retire({ keepData: true });
  assert.deepEqual(order(), ['clear items', 'put items', 'clear users']);
  await sink.retire();
  assert.deepEqual(order().slice(3), ['clear items', 'clear users']);
});

test('without clear, only the first snapshot is accepted, unless overwriting is allowed', async () => {
  const again = { snapshotOf: ['items'], generation: 2n };
  const { sink, order } = await recording();
  await sink.write([put({ id: 1 })], { snapshotOf: ['items'] });
  await assert.rejects(sink.write([put({ id: 1 })], again), {
    kind: 'permanent',
    code: 'snapshot-needs-clear',
    message: /add `clear`.*`overwrite_on_snapshot = true`/,
  });
  await sink.write([remove({ id: 1 })], { generation: 2n });
  assert.deepEqual(order(), ['put items', 'delete items']);
  const allowed = await recording({}, { config: { overwrite_on_snapshot: true } });
  await allowed.sink.write([put({ id: 1 })], again);
  assert.deepEqual(allowed.order(), ['put items']);
});

test('settings become a schema, and get their defaults', async () => {
  const settings = { url: 'string', size: { type: 'integer', default: 7 } };
  const methods = { name: 'test', settings, put() {}, delete() {} };
  const { config } = defineSink(methods).describe();
  assert.deepEqual(config.required, ['url']);
  assert.deepEqual([config['mz:leased'], config['mz:schema-changes']], [true, undefined]);
  assert.equal(config['mz:singleton-key'], undefined);
  assert.equal(defineSink({ ...methods, singletonKey: true }).describe().config['mz:singleton-key'], true);
  assert.equal(defineSink({ ...methods, clear() {} }).describe().config['mz:schema-changes'], true);
  const { sink, calls } = await recording({ settings }, { config: { url } });
  await sink.write([put({ id: 1 })]);
  assert.deepEqual(calls[0].settings, { url, size: 7, overwrite_on_snapshot: false });
});

test('a wrong definition or view is refused', async () => {
  const method = () => {};
  for (const wrong of [
    undefined,
    { put: method, delete: method },
    { name: 'a', put: method },
    { name: 'a', send: method, clear: method },
    { name: 'a', put: method, delete: method, send: method },
  ]) {
    assert.throws(() => defineSink(wrong), /needs a name, and either `put` and `delete`/);
  }
  const settings = { url: 'text' };
  assert.throws(() => defineSink({ name: 'a', send: method, settings }), /the setting url must be/);
  for (const view of [{ key: [] }, { columns: { id: 'int64', mz_id: 'text' } }]) {
    await assert.rejects(recording({}, { views: [{ ...items, ...view }] }), {
      code: 'invalid-config',
    });
  }
});

test('a status is mapped alike, whether it is returned or thrown', async () => {
  const thrown = (fields) => Object.assign(new Error('row value'), fields);
  const headers = { 'Retry-After': '3' };
  const retryable = [408, 425, 429, 500, 503];
  for (const status of [...retryable, 301, 400, 401, 404, 409]) {
    fakeHttp(() => ({ status, headers, body: 'row value' }));
    const response = () => new Response('row value', { status, headers });
    for (const method of [
      () => fetch(url),
      () => http.send({ url }),
      () => [Promise.resolve(new Response()), Promise.resolve(response())],
      () => Promise.reject(thrown({ status, headers: new Headers(headers) })),
      () => Promise.reject(thrown({ statusCode: status, headers })),
      () => Promise.reject(thrown({ cause: thrown({ response: response() }) })),
    ]) {
      const { kind, code, retryAfterMs, message } = await failure(method);
      const expected = retryable.includes(status) ? 'retryable' : 'permanent';
      assert.deepEqual([kind, code, retryAfterMs], [expected, `http-${status}`, 3000], `${method}`);
      assert.doesNotMatch(message, /row value|secret-key/);
    }
  }
  assert.equal(await failure(() => new Response(null, { status: 204 })), undefined);
  assert.equal(await failure(() => ({ status: 'enqueued' })), undefined);
});

test('network failures are retried, and denials are not', async () => {
  const denied = { payload: { tag: 'denied', val: 'address' } };
  for (const [refusal, kind] of [
    [notSent(), 'retryable'],
    [maybeSent(), 'retryable'],
    [denied, 'permanent'],
  ]) {
    fakeHttp(() => {
      throw refusal;
    });
    const wrapped = (cause) => Promise.reject(new Error(`${url} failed`, { cause }));
    assert.equal((await failure(() => fetch(url).catch(wrapped))).kind, kind);
  }
  class ConnectionTimeoutError extends Error {}
  for (const cause of [
    new TypeError('NetworkError when attempting to fetch resource'),
    new DOMException('aborted', 'AbortError'),
    new ConnectionTimeoutError(),
  ]) {
    const { kind, message } = await failure(() => Promise.reject(new Error(url, { cause })));
    assert.deepEqual([kind, message], ['retryable', 'a request of put got no response']);
  }
  assert.equal((await failure(() => Promise.reject(permanent('own', 'no')))).code, 'own');
  assert.equal((await failure(() => undefined.length)).code, 'exception');
});

test('events keep their order, and their keys when they are repeated', async () => {
  const sent = [];
  const definition = defineSink({
    name: 'events',
    async send(events) {
      await new Promise((resolve) => setTimeout(resolve, 1));
      sent.push(JSON.parse(JSON.stringify(events)));
      assert.equal(events[0].idempotencyKey, sent[0][0].idempotency_key);
    },
  });
  assert.equal(definition.describe().guarantee, 'at-least-once');
  for (let attempt = 0; attempt < 2; attempt += 1) {
    const sink = await open(definition, { views: [items] });
    await sink.write([put({ id: 1, v: 'a' }), remove({ id: 1 })], { snapshotOf: ['items'] });
  }
  assert.deepEqual(sent[0], sent[1]);
  assert.deepEqual(
    sent[0].map(({ op, row }) => [op, row]),
    [
      ['put', { id: 1, v: 'a' }],
      ['delete', { id: 1, v: null }],
    ],
  );
  const { view, timestamp, count, snapshot } = sent[0][0];
  assert.deepEqual([view, timestamp, count, snapshot], ['items', 1_700_000_000_999, 1, true]);
  assert.equal(new Set(sent[0].map((event) => event.idempotency_key)).size, 2);
});

test('only the events of a resynced view are marked, and their keys stay the same', async () => {
  const send = async (options) => {
    const sent = [];
    const definition = defineSink({ name: 'test', send: (events) => void sent.push(...events) });
    const sink = await open(definition, { views: [items, users] });
    await sink.write([put({ id: 1 }), remove({ id: 2 }, { view: 'users' })], options);
    return { flags: sent.map((event) => event.resync), json: JSON.parse(JSON.stringify(sent)) };
  };
  const [plain, resync] = [await send({}), await send({ resyncOf: ['users'] })];
  assert.deepEqual(plain.flags, [false, false]);
  assert.deepEqual(resync.flags, [false, true]);
  assert.ok(plain.json.every((event) => !('resync' in event)));
  assert.deepEqual(resync.json, [plain.json[0], { ...plain.json[1], resync: true }]);
});

test('list gives read-back', async () => {
  const list = (view, { after, max }) =>
    after ? { rows: `[{"id":"${after}"}]` } : { rows: [{ id: view.name, v: max }], next: 'é' };
  const { sink } = await recording({ list });
  assert.deepEqual(await sink.readBack('users', 5), [{ id: 'users', v: 5 }, { id: 'é' }]);
});

test('with previousRows, an event has its kind and both rows', async () => {
  const sent = [];
  const definition = defineSink({ name: 'test', previousRows: true, send: (events) => void sent.push(...events) });
  assert.equal(definition.describe().config['mz:previous-rows'], true);
  const columns = { ...items.columns, mz_kind: 'text', mz_before: 'text', mz_changed: 'text' };
  const sink = await open(definition, { views: [{ ...items, columns }] });
  await sink.write([
    put({ id: 1, v: 'b', mz_kind: 'update', mz_before: '{"id":1,"v":"a"}', mz_changed: '["v"]' }),
    remove({ id: 2, mz_kind: 'delete', mz_before: '{"id":2,"v":null}' }),
  ]);
  const fields = ({ kind, before, after, changed }) => [kind, before, after, changed];
  const expected = [
    ['update', { id: 1, v: 'a' }, { id: 1, v: 'b' }, ['v']],
    ['delete', { id: 2, v: null }, null, null],
  ];
  const json = JSON.parse(JSON.stringify(sent));
  assert.deepEqual(sent.map(fields), expected);
  assert.deepEqual(json.map(fields), expected);
  assert.deepEqual(json[0].row, { id: 1, v: 'b' });
});

test('declared columns are in the schema, and rows name their declared view', async () => {
  const columns = { items: { v: 'text' }, users: { v: 'text not null' } };
  const { config } = defineSink({ name: 'test', columns, send() {} }).describe();
  assert.deepEqual([config['mz:columns'], config['mz:typed-values']], [columns, true]);
  const { sink, calls } = await recording({ columns }, { views: [items, { ...users, name: 'dev1_users' }] });
  await sink.write([put({ id: 1 }), remove({ id: 2 }, { view: 'dev1_users' })]);
  assert.deepEqual(calls.map(({ rows }) => rows[0].view), ['items', 'users']);
});
