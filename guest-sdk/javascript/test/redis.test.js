import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';

import { redis } from '../index.js';
import { fakeRedis, open, redisFailure } from '../testing/index.js';

const { ErrorReply } = redis;

test('arguments and nested replies keep their values', () => {
  const bytes = Uint8Array.of(0, 255);
  const reply = [2n ** 63n - 1n, ['\ufeffé', null, []], new ErrorReply('ERR nested')];
  const { commands } = fakeRedis(([name]) => (name === 'EVAL' ? reply : undefined));
  const replies = redis.pipeline('main', [['EVAL', 0, 2n ** 64n, bytes], ['PING']]);
  assert.deepEqual(replies, [reply, 'OK']);
  assert.deepEqual(commands, [['EVAL', '0', '18446744073709551616', bytes], ['PING']]);
});

test('strings can be returned as bytes', () => {
  fakeRedis(() => [Uint8Array.of(0, 255)]);
  assert.deepEqual(redis.command('main', ['MGET', 'k'], { bytes: true }), [Uint8Array.of(0, 255)]);
});

test('bytes from another realm are bytes', () => {
  const { commands } = fakeRedis(() => {});
  redis.command('main', ['GET', runInNewContext('Uint8Array.of(1, 2, 3).subarray(1)')]);
  assert.deepEqual(commands, [['GET', Uint8Array.of(2, 3)]]);
});

test('an argument of another type is refused before anything is sent', () => {
  const { commands } = fakeRedis(() => {});
  for (const argument of [null, undefined, true, {}]) {
    assert.throws(() => redis.pipeline('main', [['PING'], ['GET', argument]]), TypeError);
  }
  assert.deepEqual(commands, []);
});

for (const [message, kind, code] of [
  ['OOM command not allowed', 'retryable', 'redis-out-of-memory'],
  ['ERR Error running script: -OOM command not allowed', 'retryable', 'redis-out-of-memory'],
  ['LOADING Redis is loading', 'retryable', 'redis-unavailable'],
  ['BUSYGROUP the group exists', 'permanent', 'redis-refused'],
  ['NOPERM no permissions', 'permanent', 'redis-denied'],
  ['ERR ACL failure in script', 'permanent', 'redis-denied'],
]) {
  test(`the reply ${message} is ${kind}`, () => {
    const cause = new ErrorReply(message);
    fakeRedis(() => cause);
    assert.throws(() => redis.command('main', ['PING']), { kind, code, cause });
    assert.deepEqual(redis.command('main', ['PING'], { throwOnError: false }), cause);
  });
}

for (const [tag, kind, code] of [
  ['denied', 'permanent', 'redis-denied'],
  ['not-sent', 'retryable', 'redis-unavailable'],
  ['outcome-unknown', 'unknown', 'redis-outcome-unknown'],
  ['limit', 'permanent', 'redis-limit'],
  ['invalid', 'permanent', 'redis-invalid'],
]) {
  test(`the failure ${tag} is ${kind}`, () => {
    fakeRedis(() => {
      throw redisFailure(tag, 'why');
    });
    assert.throws(() => redis.command('main', ['PING']), { kind, code, message: 'why' });
  });
}

test('an aborted transaction fails with the command that was refused', () => {
  const { commands } = fakeRedis(([name]) => new ErrorReply(name === 'NOPE' ? 'ERR' : 'EXECABORT'));
  assert.throws(() => redis.transaction('main', [['PING'], ['NOPE']]), { code: 'redis-refused' });
  assert.deepEqual(commands.flat(), ['MULTI', 'PING', 'NOPE', 'EXEC']);
});

test('each view has an origin', async () => {
  const views = ['a', 'b'].map((name) => ({ name, columns: {} }));
  const origins = [];
  const sink = {
    describe: () => ({ name: 'n', version: '1', guarantee: 'convergent', envelope: 'diff' }),
    open: () => {},
    checkpoint: () => {},
    write: (batch) => origins.push(...['a', 'b', 'c'].map((name) => batch.origin({ name }))),
  };
  await (await open(sink, { views })).write([]);
  assert.deepEqual(origins, ['origin-0', 'origin-1', undefined]);
});
