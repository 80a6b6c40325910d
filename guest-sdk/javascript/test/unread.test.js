import assert from 'node:assert/strict';
import { test } from 'node:test';

import { defineSink, http } from '../index.js';
import { fakeHttp, open, put, remove } from '../testing/index.js';

const views = [{ name: 'items', key: ['id'], columns: { id: 'int32' } }];
const url = 'http://example.com/secret-key';
const post = (body = 'a', to = url) => fetch(to, { method: 'POST', body });

async function ignoring() {
  await post();
}

async function write(methods, changes = [put({ id: 1 })], options = {}) {
  const keyed = methods.send ? {} : { put() {}, delete() {} };
  const sink = await open(defineSink({ name: 'test', ...keyed, ...methods }), { views });
  return sink.write(changes, options);
}

/** Responds with these statuses, and then with 200. */
const respond = (...statuses) =>
  fakeHttp(() => ({ status: statuses.shift() ?? 200, headers: { location: '/moved' }, body: '{}' }));

const stops = (written, status) =>
  assert.rejects(written, ({ kind, code, message }) => {
    assert.deepEqual([kind, code], ['permanent', `http-${status}`]);
    return !message.includes('secret-key');
  });

test('an ignored response stops put, delete and send as a returned one does', async () => {
  for (const status of [300, 308, 401, 409, 413, 422]) {
    for (const method of [ignoring, () => post(), () => void http.send({ method: 'POST', url })]) {
      respond(status, status, status);
      await stops(write({ put: method }), status);
      await stops(write({ delete: method }, [remove({ id: 1 })]), status);
      await stops(write({ send: method }), status);
    }
  }
});

test('a response is unread unless the sink has looked at its status', async () => {
  for (const method of [
    async () => void (await (await post()).text()),
    async () => (await post()).json(),
    async () => (await post()).headers.get('etag'),
    async () => ({ response: await post() }),
    () => Promise.allSettled([post()]),
    () => void http.send({ method: 'POST', url }).json(),
    // The first request is never awaited, and ends before the second.
    () => [post(), post('b')][1],
    () => post().then(() => post('b')),
  ]) {
    respond(422);
    await stops(write({ put: method }), 422);
  }
});

test('one unread response among many stops the write', async () => {
  respond(409, 200, 422);
  const method = async (rows) => {
    const [first] = await Promise.all(rows.map((row) => post(row.id)));
    assert.equal(first.status, 409);
  };
  await stops(write({ put: method }, [1, 2, 3, 4].map((id) => put({ id }))), 422);
});

test('rejecting a row does not excuse an unread response', async () => {
  respond(401);
  const method = (rows, { reject }) => post().then(() => reject(rows[0], 'too-long', 'no room'));
  await stops(write({ put: method }), 401);
});

test('a sink that finds the bad rows by the bodies of their responses rejects them and goes on', async () => {
  fakeHttp(({ text }) => (/"(2|5)"/.test(text) ? { status: 400, body: 'bad value' } : {}));
  const bisect = async (rows, context) => {
    const response = await post(JSON.stringify(rows.map(({ key }) => key[0])));
    if ((await response.text()) !== 'bad value') return;
    if (rows.length === 1) return context.reject(rows[0], 'bad', 'it is refused');
    const half = rows.length >> 1;
    await Promise.all([bisect(rows.slice(0, half), context), bisect(rows.slice(half), context)]);
  };
  const { rejected } = await write({ put: bisect }, [1, 2, 3, 4, 5].map((id) => put({ id })));
  assert.equal(rejected.length, 2);
});

test('a sink that reads a 409 or 404 goes on', async () => {
  for (const status of [404, 409]) {
    for (const method of [
      async () => assert.equal((await post()).status, status),
      async () => assert.equal((await post()).ok, false),
      async () => assert.deepEqual(await (await post()).json(), {}),
      async () => assert.equal((await post()).clone().status, status),
      async () => assert.equal(new Response(null, await post()).status, status),
      () => assert.equal(http.send({ url }).ok, false),
      () => void http.send({ url }).expect(status),
      (_, { markHandled }) => post().then(markHandled),
    ]) {
      respond(status);
      await write({ put: method });
    }
  }
});

test('an ignored 404 or 410 counts as done only for a delete', async () => {
  for (const status of [404, 410]) {
    respond(status, status, status);
    await write({ delete: ignoring }, [remove({ id: 1 })]);
    await write({ send: async () => void (await fetch(url, { method: 'DELETE' })) });
    await stops(write({ put: ignoring }), status);
  }
});

test('createTarget and clear may ignore a response', async () => {
  const { requests } = respond(409, 404, 409);
  await write({ createTarget: ignoring, clear: ignoring, put: ignoring }, [put({ id: 1 })], { snapshotOf: ['items'] });
  assert.equal(requests.length, 4);
});

test('only the last response to a repeated or redirected request counts', async () => {
  const repeating = () => ignoring().then(ignoring);
  const following = async () => void (await post('a', new URL((await post()).headers.get('location'), url)));
  for (const [method, first] of [[repeating, 503], [repeating, 409], [following, 308]]) {
    respond(first);
    await write({ put: method });
    respond(first, 401);
    await stops(write({ put: method }), 401);
  }
});

test('a returned generator is run, and its responses are checked', async () => {
  async function* lazy() {
    yield post();
  }
  for (const method of [() => http.sendAll([{ method: 'POST', url }]), lazy]) {
    respond(401);
    await stops(write({ put: method }), 401);
  }
});

test('a generator of requests that nobody runs fails the write', async () => {
  respond(200);
  const put = () => void http.sendAll([{ method: 'POST', url }]);
  await assert.rejects(write({ put }), { code: 'request-open' });
});

test('a 207 stops the write unless the sink has read its body', async () => {
  for (const method of [ignoring, () => post(), async () => (await post()).ok, () => http.send({ url }).expect()]) {
    respond(207);
    await stops(write({ send: method }), 207);
  }
  const reading = async () => {
    const response = await post();
    assert.deepEqual(await response.json(), {});
    return response;
  };
  for (const method of [reading, () => http.send({ url }).expect().json()]) {
    respond(207);
    await write({ send: method });
  }
});
