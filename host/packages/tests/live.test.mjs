// Tests `LiveView` and its examples. `package.test.mjs` runs this.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { mkdtempSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { connect, createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { pipeline } from 'node:stream';
import { afterEach, beforeEach, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { runInNewContext } from 'node:vm';

import { LiveView } from './installed.mjs';

const read = (path) => readFileSync(new URL(path, import.meta.url), 'utf8');
const lines = (input) => createInterface({ input })[Symbol.asyncIterator]();
const next = async (iterator) => (await iterator.next()).value;
const sorted = (items) => items.map((item) => JSON.stringify(item)).sort();
const connectToSimulator = () => connect(new URL(process.env.MATERIALIZE_URL).port, '127.0.0.1');

/** Runs a statement on the simulator, which asks for no password. */
async function sql(statement) {
  const server = connectToSimulator();
  const responses = on(server, 'data');
  for (const [tag, body] of [['', '\0\x03\0\0user\0materialize\0database\0materialize\0\0'], ['Q', `${statement}\0`]]) {
    server.write(`${tag}\0\0\0${String.fromCharCode(body.length + 4)}${body}`, 'latin1');
    let response = '';
    while (!response.endsWith('Z\0\0\0\x05I')) response += (await next(responses))[0];
    assert.doesNotMatch(response, /SERROR/);
  }
  server.destroy();
}

function run(t, source) {
  const options = { env: { ...process.env, PORT: 0 }, stdio: ['ignore', 'pipe', 'inherit'] };
  const child = spawn(process.execPath, ['--input-type=module', '--eval', source], options);
  t.after(() => child.kill());
  return lines(child.stdout);
}

describe('a live view with the bundled program', { timeout: 180_000 }, () => {
  beforeEach(() => delete process.env.MZ_WASM_SINK_PROGRAM);

  test('outages are waited out, and only net changes arrive', async (t) => {
    await sql('CREATE TABLE live_node (id bigint, item text)');
    t.after(() => sql('DROP TABLE live_node'));
    await sql("INSERT INTO live_node VALUES (1, 'tea'), (2, 'milk')");
    let isDown = true;
    const sockets = [];
    const proxy = createServer((socket) => {
      if (isDown) return socket.destroy();
      sockets.push(socket);
      pipeline(socket, connectToSimulator(), socket, () => {});
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    t.after(() => proxy.close());
    const url = new URL(process.env.MATERIALIZE_URL);
    url.port = proxy.address().port;
    const live = new LiveView(['live_node', 'orders'], { key: { live_node: 'id', orders: 'item' }, url: url.href });
    t.after(() => live.close());
    await once(proxy, 'connection');
    isDown = false;
    const watch = live.watch();
    assert.deepEqual((await next(watch)).map(({ key }) => key).sort(), [1n, 2n, 'tea']);

    isDown = true;
    for (const socket of sockets) socket.destroy();
    await Promise.all([once(proxy, 'connection'), sql("UPDATE live_node SET item = 'oats' WHERE id = 2")]);
    const [before, after] = [{ id: 2n, item: 'milk' }, { id: 2n, item: 'oats' }];
    for (const key of [2, 2n, '2']) assert.deepEqual(live.get('live_node', key), before);
    isDown = false;
    assert.deepEqual(await next(watch), [{ view: 'live_node', key: 2n, before, after }]);
    assert.equal(JSON.stringify(live.get('live_node', 2)), '{"id":"2","item":"oats"}');
  });

  test('an error that is not an outage ends it', async () => {
    await assert.rejects(new LiveView('missing', { key: 'id' }).wait(), { code: 'unknown-object' });
    await assert.rejects(new LiveView({ query: 'SELECT id FROM orders', key: 'di' }).wait(), { code: 'no-key' });
  });

  test('the example of the manual prints the rows', async (t) => {
    const printed = run(t, read('../../docs/subscribe.md').split('```js\n')[1].split('```')[0]);
    const row = "{ id: 1, item: 'tea' }";
    assert.deepEqual([await next(printed), await next(printed)], [row, `1 null ${row}`]);
  });

  test('the page of the browser example follows the view', async (t) => {
    await sql('CREATE TABLE browser (id bigint, item text)');
    await sql("INSERT INTO browser VALUES (1, '<b>')");
    const source = read('../npm/examples/browser.js').replace("'orders'", "'browser'");
    const origin = (await next(run(t, source))).match(/http:\S+/)[0];
    t.after(() => sql('DROP TABLE browser'));
    const items = new Set();
    const list = { appendChild: (item) => items.add(item) && item, replaceChildren: () => items.clear() };
    const document = { createElement: () => ({ remove() { items.delete(this); } }) };
    const script = (await (await fetch(origin)).text()).match(/<script>(.*)<\/script>/s)[1];
    class EventSource extends URL {
      constructor(path) {
        super(path, origin);
      }
    }
    const events = runInNewContext(`${script}; events`, { list, document, EventSource });
    const [response] = await once(get(events.href), 'response');
    assert.equal(response.headers['content-type'], 'text/event-stream');
    const received = lines(response);
    events.onopen();
    for (const [statement, shown] of [
      [null, ['{"id":"1","item":"<b>"}']],
      ["UPDATE browser SET item = 'tea'", ['{"id":"1","item":"tea"}']],
      ['DELETE FROM browser', []],
    ]) {
      if (statement) await sql(statement);
      events.onmessage({ data: (await next(received)).match(/^data: (.*)/)[1] });
      assert.equal(await next(received), '');
      assert.deepEqual([...items].map((item) => item.textContent), shown);
    }
    response.destroy();
  });
});

describe('a live view with a scripted program', { timeout: 180_000 }, () => {
  let live, steps, frontier;

  function send(...messages) {
    const { RECORDS } = process.env;
    writeFileSync(`${RECORDS}/next`, messages.map((message) => `${JSON.stringify(message)}\n`).join(''));
    renameSync(`${RECORDS}/next`, `${RECORDS}/${++steps}`);
  }

  function part({ changes, first = false, last = false, replace = [], type = 'int32', name = 'v' }) {
    if (last) frontier += 1000n;
    const columns = [{ name: 'k', type }, { name, type: 'text' }];
    const groups = changes.map(([view, diff, k, v]) => ({ view, timestamp: '0', columns, diffs: [diff], values: [[k], [v]] }));
    return { type: 'batch', first, replace, changes: groups, frontier: last ? String(frontier) : null, token: last ? 't' : null };
  }

  async function play(...parts) {
    send(...parts.map(part));
    while (live.frontier !== frontier) await sleep(5);
  }

  beforeEach(() => {
    const program = `${import.meta.dirname}/program.sh`;
    Object.assign(process.env, { MZ_WASM_SINK_PROGRAM: program, RECORDS: mkdtempSync('records-'), SCRIPT: 'replay' });
    [live, steps, frontier] = [new LiveView(['a', 'b'], { key: { a: 'k', b: ['k', 'v'] } }), 0, 0n];
  });

  afterEach(() => live.close());

  test('readers see complete timestamps and net changes', async () => {
    const watch = live.watch();
    const copy = new Map();
    const assertRows = () => assert.deepEqual(sorted([...live.rows('a'), ...live.rows('b')]), sorted([...copy.values()]));
    for (const step of JSON.parse(read('live.json'))) {
      await play(...step.parts);
      const found = (await next(watch)).map(({ view, key, before, after }) => {
        const id = JSON.stringify([view, key]);
        if (after) copy.set(id, after);
        else copy.delete(id);
        assert.equal(live.get(view, key), after ?? undefined);
        return [view, key, before && before.v, after && after.v];
      });
      assert.deepEqual(sorted(found), sorted(step.watch), step.name);
      assertRows();
    }
    send({ type: 'end' });
    assert((await watch.next()).done);
    assertRows();
  });

  test('there are no rows before the first snapshot', async (t) => {
    await assert.rejects(live.wait({ signal: AbortSignal.timeout(1) }), { name: 'TimeoutError' });
    assert.throws(() => live.get('a', 1), /wait for/);
    assert.equal(live.staleness, Infinity);
    await play({ first: true, last: true, replace: ['a', 'b'], changes: [] });
    await live.wait();
    assert.deepEqual([live.rows('a'), await next(live.watch())], [[], []]);
    assert.throws(() => live.rows('c'), RangeError);
    for (const [now, staleness] of [[3500, 2500], [500, 0]]) {
      const { mock } = t.mock.method(Date, 'now', () => now);
      assert.equal(live.staleness, staleness);
      mock.restore();
    }
  });

  test('close ends a wait', async () => {
    await Promise.all([assert.rejects(live.wait(), /closed/), live.close()]);
    assert((await live.watch().next()).done);
  });

  test('an abort ends only its own watch', async () => {
    const controller = new AbortController();
    const watches = [live.watch(controller), live.watch()];
    await play({ first: true, last: true, changes: [] });
    await Promise.all(watches.map(next));
    const [aborted, other] = watches.map(next);
    controller.abort(new RangeError());
    await assert.rejects(aborted, RangeError);
    await play({ first: true, last: true, changes: [['a', 1, 1, 'x']] });
    assert.equal((await other).length, 1);
  });

  for (const [name, replace, changes] of [['key', [], [['a', 1, 1, 'y']]], ['row', ['a'], [['a', 2, 2, 'x']]]]) {
    test(`a duplicated ${name} is an error for every reader`, async () => {
      await play({ first: true, last: true, changes: [['a', 1, 1, 'x']] });
      const watch = live.watch();
      await watch.next();
      send(part({ first: true, last: true, replace, changes }));
      for (const reader of [() => watch.next(), () => live.wait(), async () => live.rows('b')]) {
        await assert.rejects(reader, { code: 'key-violation', view: 'a', key: changes[0][2] });
      }
      assert.equal(live.staleness, Infinity);
    });
  }

  test('the last rows are served until every key is unique', async () => {
    await live.close();
    process.env.RECORDS = mkdtempSync('records-');
    live = new LiveView(['a', 'b'], { key: 'k', onDuplicateKey: 'wait' });
    for (const { name, changes, replace, duplicate, rows } of JSON.parse(read('duplicates.json'))) {
      const batch = { first: true, last: true, changes, replace };
      if (duplicate === null) await play(batch);
      else send(part(batch));
      while ((live.keyViolation?.key ?? null) !== duplicate) await sleep(5);
      assert.deepEqual([...live.rows('a'), ...live.rows('b')].map(({ k, v }) => `${k}${v}`).sort(), rows, name);
    }
  });

  test('keys are compared by value', async () => {
    const changes = [null, '"null"', '{"a":[1],"b":2}'].map((key, index) => ['a', 1, key, String(index)]);
    await play({ first: true, last: true, type: 'json', changes });
    assert.deepEqual([null, 'null', { b: 2, a: [1] }].map((key) => live.get('a', key).v), ['0', '1', '2']);
  });

  const replace = (type, ...keys) => ({ first: true, last: true, replace: ['a'], type, changes: keys.map((key) => ['a', 1, key, 'x']) });

  test('a key of another type is deleted and then inserted', async () => {
    const watch = live.watch();
    await play(replace('int32', 1));
    await watch.next();
    for (const [parts, expected] of [
      [[['int64', 1]], [[1, false], [1n, true]]],
      [[['text', '1']], [[1n, false], ['1', true]]],
      [[['int32', 1]], [['1', false], [1, true]]],
      [[['int64', 1], ['int64']], [[1, false]]],
    ]) {
      await play(...parts.map((it) => replace(...it)));
      assert.deepEqual((await next(watch)).map(({ key, after }) => [key, after !== null]), expected);
    }
  });

  test('get refuses a key that no row can have', async () => {
    const date = new Date('2020-01-01T00:00:10Z');
    for (const [type, wire, found, refused] of [
      ['int64', 7, [7, 7n, '07', [7]], ['x', 7.5, 2 ** 53, true, undefined, [], [7, 7]]],
      ['numeric', '1.5', ['1.50', 1.5, '15e-1'], ['', true]],
      ['numeric', '0.0000001', [1e-7], []],
      ['text', '7', ['7'], [7]],
      ['bytes', 'AQ==', [new Uint8Array([1])], ['AQ==']],
      ['timestamptz', '2020-01-01T00:00:10Z', [date.toISOString()], [date]],
      [{ array: 'int64' }, '[7]', [[7]], [7, ['x']]],
      [{ map: 'int64' }, '{"a":7}', [{ a: 7 }], [7]],
    ]) {
      await play(replace(type, wire));
      assert.equal(live.get('a', null), undefined);
      for (const key of found) assert(live.get('a', key), String(key));
      for (const key of refused) assert.throws(() => live.get('a', key), { name: 'TypeError', message: /takes/ });
    }
    for (const key of [7, [7]]) assert.throws(() => live.get('b', key), /k, v/);
  });

  test('distinct keys stay apart, or the error advises a cast', async () => {
    await play(replace('numeric', '0', '1', '10', '0.1', '0.01', '-1', 'NaN'));
    await play(replace('json', '1', '"1"', 'true', '"true"', '[1]', '{"1":1}'));
    assert.deepEqual([1, '1'].map((key) => live.get('a', key).k), [1, '1']);
    const watch = live.watch();
    await watch.next();
    send(part(replace('json', 'null', null)));
    await assert.rejects(watch.next(), /cast its jsonb to text/);
  });

  test('rows and changes are printed as typed values', async () => {
    for (const [type, k] of [['float', 'NaN'], ['float', '-Infinity'], ['bytes', 'AQI=']]) {
      await play(replace(type, k));
      const [change] = await next(live.watch());
      assert.equal(JSON.stringify(change.after), JSON.stringify({ k, v: 'x' }));
      assert.equal(JSON.parse(JSON.stringify(change)).key, k);
    }
    await play({ ...replace('int64', 1), name: 'toJSON' });
    assert.equal(JSON.stringify(live.rows('a')), '[{"k":"1","toJSON":"x"}]');
  });

  test('return ends a watch that is waiting', async () => {
    const done = { value: undefined, done: true };
    const [early, late] = [live.watch(), live.watch()];
    assert.deepEqual(await Promise.all([early.next(), early.return()]), [done, done]);
    await play(replace('int32'));
    await late.next();
    assert.deepEqual(await Promise.all([late.next(), late.return()]), [done, done]);
  });

  test('every view needs a key', () => {
    for (const key of [undefined, [], { a: 'k' }, { a: 'k', b: [] }, { a: 'k', b: 'k', c: 'k' }]) {
      assert.throws(() => new LiveView(['a', 'b'], { key }), { code: 'arguments' });
    }
    assert.throws(() => new LiveView('a', { key: 'k', resume: 't' }), /unknown option/);
  });
});
