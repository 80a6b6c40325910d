// Tests the npm package that is installed in the working directory. The end-to-end test
// `first_run::packages` installs it and runs this, with a table `orders` at MATERIALIZE_URL.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { beforeEach, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import './bundle.test.mjs';
import './live.test.mjs';
import { SubscribeError, subscribe } from './installed.mjs';

async function outcome(options) {
  const batches = [];
  try {
    for await (const batch of subscribe(options)) {
      batches.push(batch);
      // Lets the program exit while some of its output is unread.
      await sleep(10);
    }
  } catch (error) {
    assert(error instanceof SubscribeError, error);
    return { batches, code: error.code };
  }
  return { batches, code: null };
}

describe('the bundled program', () => {
  beforeEach(() => delete process.env.MZ_WASM_SINK_PROGRAM);

  test('a snapshot arrives', async () => {
    const options = { views: 'orders', key: 'id', cluster: 'quickstart', idleInterval: 100 };
    const rows = [];
    let batch;
    for await (batch of subscribe(options)) {
      rows.push(...batch.changes.map(({ row }) => row));
      if (batch.token) break;
    }
    assert.deepEqual(rows, [{ id: 1, item: 'tea' }]);
    const { batches, code } = await outcome({ ...options, resume: batch.token, upTo: batch.frontier + 1n });
    assert.deepEqual([code, batches.flatMap(({ replace, changes }) => [...replace, ...changes])], [null, []]);
  });

  test('each view can have its own key', async () => {
    const views = ['orders', 'totals'];
    for await (const batch of subscribe(views, { key: { orders: ['id', 'item'], totals: 'n' } })) {
      assert.deepEqual(batch.replace, views);
      break;
    }
    const refused = subscribe(views, { key: { orders: 'id', totals: ['-id', 'n'] } });
    await assert.rejects(refused.next(), /totals has no key column "-id"/);
  });

  test('the program ends with its parent', { timeout: 60_000 }, async () => {
    const source = `import { subscribe } from 'mz-wasm-sink';
      for await (const _ of subscribe({ views: 'orders', idleInterval: 3_600_000 })) console.log();`;
    for (const signal of ['SIGINT', 'SIGKILL']) {
      const parent = spawn(process.execPath, ['--input-type=module', '--eval', source]);
      await once(parent.stdout, 'data');
      parent.kill(signal);
      // The program shares this stderr, which therefore closes only when both have ended.
      assert.deepEqual(await once(parent, 'close'), [null, signal]);
    }
  });
});

describe('a scripted program', () => {
  const views = 'v';
  const assertEnded = () => assert.throws(() => process.kill(Number(readFileSync('pid')), 0), { code: 'ESRCH' });

  beforeEach(() => {
    const program = `${import.meta.dirname}/program.sh`;
    Object.assign(process.env, { MZ_WASM_SINK_PROGRAM: program, RECORDS: '.', SCRIPT: 'batch; read line', GROUP: '' });
  });

  test('only an end line is a clean end', async () => {
    for (const expected of JSON.parse(readFileSync(`${import.meta.dirname}/outputs.json`))) {
      process.env.SCRIPT = expected.script;
      const { batches, code } = await outcome({ views });
      assert.deepEqual([batches.length, code], [expected.batches, expected.code], expected.name);
      assertEnded();
    }
  });

  test('errors before the start have codes', async () => {
    for (const options of [
      undefined,
      {},
      { views, query: 'SELECT 1' },
      { views: 'postgres://u:secret@host/db' },
      { views, password: '\0' },
      { views, token: 't' },
    ]) {
      assert.equal((await outcome(options)).code, 'arguments');
    }
    process.env.MZ_WASM_SINK_PROGRAM = './missing';
    assert.equal((await outcome({ views })).code, 'program');
  });

  test('views can be the first argument', async () => {
    for (const names of ['a', ['a', 'b']]) {
      for await (const batch of subscribe(names, { cluster: 'c' })) if (batch.token) break;
      assert(readFileSync('arguments', 'utf8').endsWith(`--cluster=c -- ${[names].flat().join(' ')}\n`));
    }
  });

  test('a batch and its changes can be printed as JSON', async () => {
    const columns = [{ name: 'n', type: 'int64' }, { name: 'toJSON', type: { array: 'int64' } }];
    columns.push({ name: 'f', type: 'float' }, { name: 'b', type: 'bytes' });
    const group = { view: 'v', timestamp: '7', columns, diffs: [1], values: [['9007199254740993'], ['[1]'], ['NaN'], ['AQ==']] };
    Object.assign(process.env, { SCRIPT: 'batch; end', GROUP: JSON.stringify(group) });
    const [batch] = (await outcome({ views })).batches;
    const row = { n: '9007199254740993', toJSON: ['1'], f: 'NaN', b: { type: 'Buffer', data: [1] } };
    const changes = [{ view: 'v', timestamp: '7', diff: 1, row }];
    assert.equal(JSON.stringify(batch.changes), JSON.stringify(changes));
    assert.deepEqual(JSON.parse(JSON.stringify(batch)), { first: true, replace: [], changes, frontier: '1', token: 't' });
    assert.equal(batch.changes[0].row.n, 2n ** 53n + 1n);
  });

  test('credentials are passed in the environment', async () => {
    process.env.SCRIPT = '[ "$MATERIALIZE_URL $MZ_WASM_SINK_SUBSCRIBE_PASSWORD" = "secret1 secret2" ] && end';
    assert.equal((await outcome({ views, url: 'secret1', password: 'secret2' })).code, null);
    assert.doesNotMatch(readFileSync('arguments', 'utf8'), /secret/);
  });

  test('break and throw end the program', async () => {
    for await (const batch of subscribe({ views })) if (batch.token) break;
    assertEnded();
    await assert.rejects(async () => {
      for await (const batch of subscribe({ views })) throw new RangeError(batch.token);
    }, RangeError);
    assertEnded();
  });

  test('an abort ends a waiting loop with its reason', async () => {
    const controller = new AbortController();
    const batches = subscribe({ views, signal: controller.signal });
    await batches.next();
    const waiting = batches.next();
    controller.abort(new RangeError());
    await assert.rejects(waiting, RangeError);
    assertEnded();
    await assert.rejects(subscribe({ views, signal: controller.signal }).next(), RangeError);
  });

  test('a slow consumer blocks the program', async () => {
    process.env.SCRIPT = 'flood';
    const batches = subscribe({ views });
    await batches.next();
    await sleep(1000);
    assert(!existsSync('flooded'));
    let count = 1;
    while (!(await batches.next()).done) count++;
    assert.equal(count, 200);
  });

  test('values are exact', async () => {
    process.env.SCRIPT = 'batch; end';
    const record = { record: [{ name: 'n', type: 'numeric' }, { name: 'i', type: 'int32' }] };
    for (const [type, wire, expected] of [
      ['int64', 1, 1n],
      ['int64', '18446744073709551615', 2n ** 64n - 1n],
      ['float', '-Infinity', -Infinity],
      ['numeric', '1.50', '1.50'],
      ['bytes', 'AP8=', Buffer.from([0, 255])],
      ['json', '[0.10,1E-7,9007199254740993,0.10000000000000000001]', [0.1, 1e-7, 2n ** 53n + 1n, '0.10000000000000000001']],
      ['json', String.raw`{"1\"2\\":-3,"a":"\u00314"}`, { '1"2\\': -3, a: '14' }],
      [{ array: 'int64' }, '[[9007199254740993,"1",null]]', [[2n ** 53n + 1n, 1n, null]]],
      [{ map: { array: 'float' } }, '{"a":[0.1,"NaN"]}', { a: [0.1, NaN] }],
      [record, '{"n":1.50,"i":1}', { n: '1.50', i: 1 }],
      ['unknown', '€'.repeat(30_000), '€'.repeat(30_000)],
    ]) {
      const name = '__proto__';
      const group = { view: 'v', timestamp: '7', columns: [{ name, type }], diffs: [2, -1], values: [[wire, null]] };
      process.env.GROUP = JSON.stringify(group);
      const { batches } = await outcome({ views });
      assert.deepEqual(batches[0].changes, [
        { view: 'v', timestamp: 7n, diff: 2, row: { [name]: expected } },
        { view: 'v', timestamp: 7n, diff: -1, row: { [name]: null } },
      ]);
    }
  });
});
