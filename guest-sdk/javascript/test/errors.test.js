import assert from 'node:assert/strict';
import { test } from 'node:test';

import { SinkError, conflict, permanent, retryable, unknown } from '../index.js';
import { contractError } from '../src/error.js';
import { setReporter } from '../src/traceback.js';
import { open } from '../testing/index.js';
import { seeing } from './support.js';

const views = [{ name: 'v', columns: { a: 'text' } }];

test('an error of the sink is the contract’s error', () => {
  const options = { retryAfterMs: 1500.5 };
  assert.deepEqual(contractError(retryable('busy', 'later', options), 'write'), {
    tag: 'retryable',
    val: { code: 'busy', message: 'later', retryAfterMs: 1501 },
  });
  assert.equal(contractError(permanent('no', 'never'), 'open').tag, 'permanent');
  assert.equal(contractError(unknown('lost', 'who knows'), 'write').tag, 'unknown');
  assert.deepEqual(contractError(conflict('found'), 'write'), { tag: 'conflict', val: 'found' });
  assert.deepEqual(contractError(conflict(null), 'write'), { tag: 'conflict', val: undefined });
});

test('an error that lacks something can still be told to the host', () => {
  assert.deepEqual(contractError(retryable('the server is busy'), 'write'), {
    tag: 'retryable',
    val: { code: 'the server is busy', message: 'the server is busy', retryAfterMs: undefined },
  });
  assert.equal(contractError(new SinkError('fatal', 'no', 'never'), 'open').tag, 'unknown');
});

test('whatever else is thrown has a bounded text', () => {
  const circular = new Error('first');
  circular.cause = new Error('second', { cause: circular });
  const unreadable = {
    get stack() {
      throw new Error('no');
    },
  };
  const cases = [
    [circular, /^write threw Error: first, because of Error: second \(in /],
    [new Error('m'.repeat(1 << 20)), /^write threw Error: m+…/],
    [new Error('🦀'.repeat(1000)), /🦀…/u],
    ['just a text', /"just a text", which is not an Error/],
    [{ secret: 'row value' }, /^write threw a value of type object, which is not an Error$/],
    [undefined, /undefined/],
    [null, /object/],
    [Symbol('s'), /symbol/],
    [Object.create(null), /object/],
    [Object.assign(new Error('m'), { name: unreadable }), /./],
  ];
  for (const [thrown, pattern] of cases) {
    const { tag, val } = contractError(thrown, 'write');
    assert.equal(tag, 'unknown');
    assert.match(val.message, pattern);
    assert.ok(val.message.length < 900, `${val.message.length} characters`);
    assert.ok(val.message.isWellFormed?.() ?? true);
  }
});

test('before a write, a mistake in the code stops the host, and anything else is tried again', async () => {
  const failing = (thrown) => ({ ...seeing(() => {}), open: () => Promise.reject(thrown) });
  await assert.rejects(open(failing(new TypeError('x is undefined')), { views }), {
    kind: 'permanent',
    message: /x is undefined/,
  });
  await assert.rejects(open(failing(new Error('down')), { views }), { kind: 'retryable' });
});

test('the place of a mistake is named', async () => {
  const sink = await open(
    seeing(function write() {
      return (function encodeRow() {
        return undefined.length;
      })();
    }),
    { views },
  );
  await assert.rejects(sink.write([]), { kind: 'unknown', message: /\(in encodeRow < / });
});

test('a promise that is never settled is an error, not the end of the component', async () => {
  const sink = await open(
    seeing(() => new Promise(() => {})),
    { views },
  );
  await assert.rejects(sink.write([]), { kind: 'unknown', message: /never settles/ });
});

test('what a sink may not be is told when it is built', async () => {
  const wrong = {
    ...seeing(() => {}),
    describe: () => ({ name: 'a', version: '1', guarantee: 'sure' }),
  };
  await assert.rejects(open(wrong, { views }), /guarantee sure: choose one of transactional/);
  await assert.rejects(open({}, { views }), /no method describe/);
  const described = (describe) => open({ ...seeing(() => {}), describe }, { views });
  await assert.rejects(
    described(() => undefined),
    /must return a description, but it returned undefined/,
  );
  await assert.rejects(
    described(async () => ({})),
    /cannot be async/,
  );
  const number = { ...seeing(() => {}), open: () => 7 };
  await assert.rejects(open(number, { views }), {
    kind: 'permanent',
    message: /must be a string or undefined/,
  });
});

test('a remedy is sent in a line of its own', () => {
  const lines = [];
  setReporter((...line) => lines.push(line));
  const error = permanent('full', 'the target is full', { remedy: 'free some space' });
  assert.equal(contractError(error, 'write').val.message, 'the target is full');
  assert.deepEqual(lines, [['', 'mz:remedy', 'free some space']]);
});
