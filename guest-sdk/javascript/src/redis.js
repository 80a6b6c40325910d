// Redis and Valkey, over connections that the operator has named in the configuration.

import * as host from '#host/redis';
import { asked } from './asked.js';
import { permanent, retryable, unknown } from './error.js';

/** @import * as wire from 'materialize:sink/redis@0.1.1' */
/** @import { RedisArgument, RedisCommand, RedisOptions, RedisReply } from '../index.js' */

/** @type {Record<string, (text: string) => Error>} */
const ERRORS = {
  denied: (text) => permanent('redis-denied', text),
  'not-sent': (text) => retryable('redis-unavailable', text),
  'outcome-unknown': (text) => unknown('redis-outcome-unknown', text),
  limit: (text) => permanent('redis-limit', text),
  invalid: (text) => permanent('redis-invalid', text),
};

/** The codes of errors that end without a change to the sink. */
const TRANSIENT = [
  'ASK',
  'BUSY',
  'CLUSTERDOWN',
  'EXECABORT',
  'LOADING',
  'MASTERDOWN',
  'MISCONF',
  'MOVED',
  'NOREPLICAS',
  'READONLY',
  'TRYAGAIN',
];

// By default, a decoder drops a byte order mark at the start of a value.
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

export class ErrorReply {
  /** @param {string} message */
  constructor(message) {
    this.message = message;
    this.code = message.split(' ', 1)[0];
  }

  toSinkError() {
    const { code, message } = this;
    const options = { cause: this };
    const replied = `Redis replied: ${message}`;
    // Before Redis 7, a script wraps the code: `ERR Error running script ...: -OOM ...`.
    /** @param {string} wanted */
    const is = (wanted) => code === wanted || message.includes(` -${wanted} `);
    if (is('OOM')) {
      const advised = { ...options, remedy: 'raise it, or delete keys' };
      return retryable('redis-out-of-memory', 'Redis has reached maxmemory', advised);
    }
    if (TRANSIENT.some(is)) return retryable('redis-unavailable', replied, options);
    if (is('NOPERM') || /ACL failure|user executing the script/.test(message)) {
      const remedy = '`mz-wasm-sink check` prints the ACL that the sink needs';
      return permanent('redis-denied', replied, { ...options, remedy });
    }
    return permanent('redis-refused', replied, options);
  }
}

/** @type {(connection: string, command: RedisCommand, options?: RedisOptions) => RedisReply} */
export const command = (connection, command, options) =>
  pipeline(connection, [command], options)[0];

/** @type {(connection: string, commands: Iterable<RedisCommand>, options?: RedisOptions) => RedisReply[]} */
export const pipeline = (connection, commands, options) =>
  send(host.pipeline, connection, commands, options);

/** @type {typeof pipeline} */
export const transaction = (connection, commands, options) =>
  send(host.transaction, connection, commands, options);

/** @type {(connection: string) => boolean} */
export const isCluster = (connection) => asked(ERRORS, () => host.isCluster(connection));

/** @type {(connection: string, rules: Iterable<string>) => void} */
export const declareAcl = (connection, rules) =>
  asked(ERRORS, () => host.declareAcl(connection, [...rules]));

/**
 * @param {typeof wire.pipeline} call
 * @param {string} connection
 * @param {Iterable<RedisCommand>} commands
 * @param {RedisOptions} options
 */
function send(call, connection, commands, { bytes = false, throwOnError = true } = {}) {
  const lowered = Array.from(commands, (command) => command.map(lower));
  const values = asked(ERRORS, () => call(connection, lowered));
  const replies = nest(values, bytes);
  if (throwOnError) {
    const errors = replies.filter((reply) => reply instanceof ErrorReply);
    // EXECABORT only says that another command of the transaction was refused.
    const error = errors.find(({ code }) => code !== 'EXECABORT') ?? errors[0];
    if (error) throw error.toSinkError();
  }
  return replies;
}

/**
 * @param {RedisArgument} argument
 * @returns {wire.Argument}
 */
function lower(argument) {
  // Not `instanceof`: the arrays that the host returns are from another realm.
  if (ArrayBuffer.isView(argument)) {
    const { buffer, byteOffset, byteLength } = argument;
    return { tag: 'bytes', val: new Uint8Array(buffer, byteOffset, byteLength) };
  }
  const type = argument === null ? 'null' : typeof argument;
  if (type === 'string' || type === 'number' || type === 'bigint') {
    return { tag: 'text', val: String(argument) };
  }
  throw new TypeError(
    `an argument of a Redis command must not be of type ${type}: use a string, a number or a Uint8Array`,
  );
}

/**
 * Rebuilds the replies from their values in prefix order.
 * @param {wire.Value[]} values
 * @param {boolean} bytes
 */
function nest(values, bytes) {
  let position = 0;
  /** @returns {RedisReply} */
  const next = () => {
    const value = values[position++];
    switch (value.tag) {
      case 'nil':
        return null;
      case 'int':
        return value.val;
      case 'bytes':
        return bytes ? new Uint8Array(value.val) : decoder.decode(value.val);
      case 'error':
        return new ErrorReply(value.val);
      case 'array':
        return Array.from({ length: value.val }, next);
    }
  };
  const replies = [];
  while (position < values.length) replies.push(next());
  return replies;
}
