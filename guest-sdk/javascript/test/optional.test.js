import assert from 'node:assert/strict';
import { test } from 'node:test';

import { retryable } from '../index.js';
import { checkGuess, optionalExports } from '../src/optional.js';
import { open } from '../testing/index.js';
import { seeing } from './support.js';

const views = [{ name: 'v', columns: { a: 'text' } }];
const opened = (methods) => open({ ...seeing(() => {}), ...methods }, { views });

test('read-back keeps the values that JSON.stringify would lose', async () => {
  const rows = [-0, NaN, -Infinity, 2n ** 53n + 1n, undefined].map((a) => ({ a }));
  const sink = await opened({ readBack: async () => ({ rows, next: null }) });
  assert.deepEqual(
    (await sink.readBack()).map(({ a }) => a),
    [-0, 'NaN', '-Infinity', '9007199254740993', null],
  );
});

test('a malformed page is a permanent error', async () => {
  for (const page of [undefined, [], { rows: [], next: 7 }]) {
    const sink = await opened({ readBack: () => page });
    await assert.rejects(sink.readBack(), { kind: 'permanent', message: /a page must have/ });
  }
});

test('retirement and maintenance get their arguments, and report errors', async () => {
  const calls = [];
  const sink = await opened({
    retire: (...values) => calls.push(values),
    maintain: (committed) => Promise.reject(retryable('busy', typeof committed)),
  });
  await sink.write([], { next: 'last' });
  await sink.retire({ keepData: true });
  assert.deepEqual(calls, [['last', true]]);
  await assert.rejects(sink.maintain(), { code: 'busy', message: 'bigint' });
});

test('an export without its method is refused', () => {
  assert.throws(
    () => optionalExports({ belongings() {} }, undefined, ['retirement']),
    /exports retirement, but the sink has no method retire: add the method or remove the export/,
  );
});

test('a wrong guess of the exports is refused with the right ones', () => {
  const sink = { maintain() {}, readBack() {} };
  checkGuess(sink, ['maintenance', 'read-back']);
  assert.throws(() => checkGuess(sink, ['retirement']), /exports: \[maintenance,read-back\]$/);
  assert.throws(() => checkGuess({ retire() {} }, []), /needs belongings and retire/);
});
