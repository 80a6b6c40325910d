// A fake Redis for tests: one function answers every command.

/** @import * as wire from 'materialize:sink/redis@0.1.1' */
/** @import { RedisReply } from '../../index.js' */
/** @import { TestCommand } from '../index.js' */

/** @typedef {RedisReply | number | undefined} Answer */

/** @type {(command: TestCommand) => Answer} */
let answer = () => {
  throw new Error('the sink uses Redis: call fakeRedis first');
};

/** @param {typeof answer} handler */
export function fakeRedis(handler) {
  /** @type {TestCommand[]} */
  const commands = [];
  answer = (command) => {
    commands.push(command);
    return handler(command);
  };
  return { commands };
}

/** @param {string} tag */
export const redisFailure = (tag, text = 'the connection was closed') => ({ tag, val: text });

/** @type {typeof wire.pipeline} */
export const pipeline = (_connection, commands) =>
  commands.flatMap((command) => flatten(answer(command.map(({ val }) => val))));

/** @type {typeof wire.transaction} */
export function transaction(connection, commands) {
  answer(['MULTI']);
  const values = pipeline(connection, commands);
  answer(['EXEC']);
  return values;
}

/** @type {typeof wire.isCluster} */
export const isCluster = () => false;

/** @type {typeof wire.declareAcl} */
export const declareAcl = () => {};

/**
 * @param {Answer} reply
 * @returns {wire.Value[]}
 */
function flatten(reply = 'OK') {
  if (reply === null) return [{ tag: 'nil' }];
  if (typeof reply === 'string') return flatten(new TextEncoder().encode(reply));
  if (typeof reply !== 'object') return [{ tag: 'int', val: BigInt(reply) }];
  if (reply instanceof Uint8Array) return [{ tag: 'bytes', val: reply }];
  if (Array.isArray(reply)) return [{ tag: 'array', val: reply.length }, ...reply.flatMap(flatten)];
  return [{ tag: 'error', val: reply.message }];
}
