import assert from 'node:assert/strict';
import { test } from 'node:test';

import { awsSigning, defineSink, http } from '../index.js';
import { timers as pending } from '../src/event_loop.js';
import { TimerQueue } from '../src/timers.js';
import { setReporter } from '../src/traceback.js';
import { fakeHttp, maybeSent, notSent, open, put } from '../testing/index.js';

const views = [{ name: 'items', key: ['id'], columns: { id: 'int32' } }];
const url = 'http://example.com/secret-key';
const post = (body = 'a', to = url) => fetch(to, { method: 'POST', body });
const ignore = () => {};

async function write(method, rows = 1) {
  const sink = await open(defineSink({ name: 'test', put: method, delete() {} }), { views });
  return sink.write(Array.from({ length: rows }, (_, id) => put({ id })));
}

/** Responds with these statuses, or throws these failures, and then responds with 200. */
const respond = (...outcomes) =>
  fakeHttp(() => {
    const outcome = outcomes.shift() ?? 200;
    if (typeof outcome !== 'number') throw outcome;
    return { status: outcome, headers: { 'retry-after': 2 }, body: '{}' };
  });

test('a write fails if a request is still open', async () => {
  const client = async () => {
    for (let step = 0; step < 20; step += 1) await undefined;
    await post();
  };
  for (const method of [
    () => void post().catch(ignore),
    () => void client().catch(ignore),
    () => void fetch(new Request(url, { method: 'POST', body: 'a' })).catch(ignore),
    () => void http.start({ url }),
  ]) {
    respond();
    await assert.rejects(write(method), { kind: 'retryable', code: 'request-open', message: /missing await/ });
  }
});

test('a write fails after a failure that the sink has ignored', async () => {
  for (const outcome of [408, 425, 429, 500, 503, notSent(), maybeSent()]) {
    respond(outcome);
    await assert.rejects(
      write(() => post().then((response) => response.json(), ignore)),
      ({ kind, code, message, retryAfterMs }) => {
        assert.deepEqual([kind, code], ['retryable', 'request-failed']);
        assert.equal(retryAfterMs, typeof outcome === 'number' ? 2000 : undefined);
        return !message.includes('secret-key');
      },
    );
  }
  respond(503);
  await assert.rejects(write(() => void http.send({ url })), { code: 'request-failed' });
});

test('a denied request stops the sink, even if a client swallows the error', async () => {
  respond({ payload: { tag: 'denied', val: 'not granted' } });
  await assert.rejects(write(() => post().catch(ignore)), { kind: 'permanent', code: 'http-denied' });
});

test('the timeouts of a call cannot send a request in a later one, and release what they hold', async () => {
  const sleep = (ms) => new Promise((resolve) => pending.add(resolve, ms));
  const { requests } = respond();
  await assert.rejects(write(() => void sleep(5).then(() => sleep(5)).then(post).catch(ignore)), {
    code: 'request-open',
  });
  await write(() => void sleep(1000));
  let isReleased = false;
  const task = () => sleep(60_000).then(post).catch(() => (isReleased = true));
  await assert.rejects(write(() => Promise.all([task(), Promise.reject(new Error())])), { code: 'exception' });
  assert.deepEqual([isReleased, requests.length, pending.msUntilNext()], [true, 0, Infinity]);
});

test('rejecting a row handles a server error, but not throttling', async () => {
  const rejecting = async (rows, { reject }) => (await post()).ok || reject(rows[0], 'poison', 'it fails');
  respond(500);
  assert.equal((await write(rejecting)).rejected.length, 1);
  respond(429);
  await assert.rejects(write(rejecting), { code: 'request-failed' });
});

test('only the same request makes a failure good, on any host', async () => {
  for (const [retry, isGood] of [
    [() => post(), true],
    [() => post('a', 'https://other.example.com/secret-key'), true],
    [() => post('b'), false],
    [() => post('a', `${url}?x`), false],
    [() => fetch(url, { method: 'PUT', body: 'a' }), false],
  ]) {
    respond(503);
    const written = write(() => post().then(retry));
    await (isGood ? written : assert.rejects(written, { code: 'request-failed' }));
  }
});

test('requests are queued, and a failed call sends no more of them', async () => {
  const { requests } = respond();
  await write(async (rows) => {
    const responses = rows.map((row) => post(row.id));
    assert.equal(requests.length, 64);
    await Promise.all(responses);
  }, 1000);
  assert.equal(new Set(requests.map(({ text }) => text)).size, 1000);

  const failing = respond(notSent());
  await assert.rejects(write((rows) => Promise.all(rows.map((row) => post(row.id))), 1000), { code: 'not-sent' });
  const sent = failing.requests.length;
  await write(() => post());
  assert.ok(sent <= 128, `${sent} requests`);
  assert.equal(failing.requests.length, sent + 1);
});

test('an aborted request leaves the queue, and counts as failed', async () => {
  const { requests } = respond();
  const written = write(async (rows) => {
    const controller = new AbortController();
    const responses = rows.map((row) => fetch(`${url}/${row.id}`, { signal: controller.signal }));
    controller.abort();
    for (const { reason } of await Promise.allSettled(responses)) assert.equal(reason.name, 'AbortError');
  }, 100);
  await assert.rejects(written, { code: 'request-failed', message: /aborted/ });
  assert.equal(requests.length, 64);
});

test('one row can be rejected', async () => {
  const { rejected } = await write((rows, { reject }) => reject(rows[1], 'too-long', 'no room'), 3);
  assert.deepEqual(rejected.map(({ category, message }) => [category, message]), [['too-long', 'no room']]);
  await assert.rejects(write((rows, { reject }) => reject(rows[0].id, 'a', 'b')), { code: 'invalid-reject' });
});

test('the message of an exception goes only into its traceback', async () => {
  const tracebacks = [];
  setReporter((text) => tracebacks.push(text));
  const thrown = new RangeError('row value', { cause: new Error('its cause') });
  await assert.rejects(write(() => Promise.reject(thrown)), ({ code, message }) => {
    assert.match(message, /^put threw RangeError/);
    return code === 'exception' && !message.includes('row value');
  });
  assert.deepEqual(tracebacks, ['RangeError: row value\ncaused by Error: its cause']);
});

test('an AWS client asks for a signature, and its throttling is retried', async () => {
  const headers = { host: 'h', 'X-Amz-Date': 'd', 'amz-sdk-request': 'r', 'x-amz-target': 't' };
  const signed = await awsSigning('archive').signer.sign({ headers });
  assert.deepEqual(signed.headers, { 'x-amz-target': 't', authorization: '{{sign:archive}}' });
  const throttled = Object.assign(new Error(), { name: 'ThrottlingException', $metadata: {} });
  await assert.rejects(write(() => Promise.reject(throttled)), { kind: 'retryable', code: 'throttled' });
});

test('timers expire in order, repeat, and can be removed', () => {
  let now = 0;
  const [timers, fired] = [new TimerQueue(() => now), []];
  const add = (name, delay, repeats) => timers.add(() => fired.push(name), delay, repeats);
  const ids = ['first', 'middle', 'last'].map((name) => add(name, 10));
  add('interval', 4, true);
  add('abandoned', 1);
  timers.remove(ids[1]);
  timers.removeAfter(ids[2]);
  assert.deepEqual([timers.runDue(), timers.msUntilNext()], [false, 4]);
  now = 10;
  assert.deepEqual([timers.runDue(), timers.msUntilNext()], [true, 4]);
  assert.deepEqual(fired, ['interval', 'first', 'last']);
});

test('a rejected row handles the failures of the requests that it was split from', async () => {
  const isBad = (body) => /"(2|5)"/.test(body);
  const send = (rows) => post(JSON.stringify(rows.map(({ key }) => key[0])));
  const bisect = async (rows, context) => {
    if ((await send(rows)).ok) return;
    if (rows.length === 1) return context.reject(rows[0], 'bad', 'it fails');
    const half = rows.length >> 1;
    await Promise.all([bisect(rows.slice(0, half), context), bisect(rows.slice(half), context)]);
  };
  fakeHttp(({ text }) => ({ status: isBad(text) ? 500 : 200 }));
  assert.equal((await write(bisect, 8)).rejected.length, 2);

  // The failure of the larger request has nothing to do with the rejected row.
  const careless = async (rows, { reject }) => {
    await send(rows.slice(0, 3));
    await send([rows[5]]);
    reject(rows[5], 'bad', 'it fails');
  };
  await assert.rejects(write(careless, 8), { code: 'request-failed', message: /markHandled/ });
});

test('`markHandled` handles one failure of any kind, but no denial', async () => {
  const retrying = (attempts) => async (_, { markHandled }) => {
    for (let id = 0; id < attempts; id += 1) await post('a', `${url}?request=${id}`).catch(ignore);
    markHandled();
  };
  for (const outcome of [429, 503, maybeSent()]) {
    respond(outcome);
    await write(retrying(2));
    respond(outcome, outcome);
    await assert.rejects(write(retrying(3)), { code: 'request-failed' });
  }
  respond({ payload: { tag: 'denied', val: 'not granted' } });
  await assert.rejects(write(retrying(1)), { code: 'http-denied' });
});
