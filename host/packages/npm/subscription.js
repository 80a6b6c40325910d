// Runs `mz-wasm-sink tail`, which has all the protocol logic, and iterates over its output.

/** @import { Batch, SubscribeOptions } from './index.js' */

import { spawn } from 'node:child_process';
import { once } from 'node:events';

import { decodeBatch } from './batch.js';
import { SubscribeError } from './error.js';
import { findProgram } from './program.js';

const PASSWORD_VARIABLE = 'MZ_WASM_SINK_SUBSCRIBE_PASSWORD';
const USAGE_EXIT_CODE = 2;

/**
 * Turns the arguments of `subscribe` and `LiveView` into one object.
 *
 * @template {object} T
 * @param {string | readonly string[] | T} views
 * @param {object} [options]
 * @returns {T}
 */
export function mergeArguments(views, options) {
  if (typeof views === 'string' || Array.isArray(views)) return /** @type {T} */ ({ ...options, views });
  if (typeof views !== 'object' || views === null) {
    throw new SubscribeError('arguments', 'pass the names of views, or an object with `views` or `query`');
  }
  return /** @type {T} */ (views);
}

/**
 * @param {string | readonly string[] | SubscribeOptions} views
 * @param {SubscribeOptions} [more]
 * @returns {AsyncGenerator<Batch, void, undefined>}
 */
export async function* subscribe(views, more) {
  const options = mergeArguments(views, more);
  const { args, env } = command(options);
  const { signal } = options;
  signal?.throwIfAborted();
  const child = await start(args, env);
  const exited = new Promise((resolve) => child.once('exit', resolve));
  // The program has no state to save.
  const kill = () => child.kill('SIGKILL');
  signal?.addEventListener('abort', kill);
  try {
    signal?.throwIfAborted();
    for await (const { message, payload } of completeMessages(child.stdout)) {
      signal?.throwIfAborted();
      if (message.type === 'end') return;
      if (message.type === 'error') throw new SubscribeError(message.code, message.message);
      yield decode(() => decodeBatch(message, payload));
    }
    await exited;
    signal?.throwIfAborted();
    if (child.exitCode === USAGE_EXIT_CODE) {
      throw new SubscribeError('arguments', 'mz-wasm-sink rejected an option; see standard error');
    }
    const cause = child.signalCode ?? `exit code ${child.exitCode}`;
    throw new SubscribeError('program', `mz-wasm-sink ended unexpectedly (${cause})`);
  } finally {
    signal?.removeEventListener('abort', kill);
    kill();
    child.stdout.destroy();
    await exited;
  }
}

/** @param {SubscribeOptions} options */
function command(options) {
  const { views, query, url, password, cluster, key, resume, upTo, idleInterval, retryForever, ...rest } = options;
  const unknown = Object.keys(rest).find((name) => name !== 'signal');
  if (unknown) throw new SubscribeError('arguments', `unknown option \`${unknown}\``);
  const names = [views ?? []].flat();
  if ((names.length === 0) === (query == null)) {
    throw new SubscribeError('arguments', 'pass either `views` or `query`');
  }
  if (names.some((name) => /^postgres(ql)?:\/\//.test(name))) {
    throw new SubscribeError('arguments', 'pass the URL as `url`, not as a view');
  }
  const flags = {
    cluster,
    resume,
    'up-to': upTo,
    'idle-interval': idleInterval == null ? null : `${Math.ceil(idleInterval)}ms`,
    'password-env': password == null ? null : PASSWORD_VARIABLE,
  };
  const args = ['tail', '--format=parts-v1', '--until-stdin-closes'];
  for (const [flag, value] of Object.entries(flags)) {
    if (value != null) args.push(`--${flag}=${value}`);
  }
  if (retryForever) args.push('--retry-forever');
  if (typeof key === 'string' || Array.isArray(key)) {
    args.push(...[key].flat().map((name) => `--key-column=${name}`));
  } else {
    for (const [view, columns] of Object.entries(key ?? {})) {
      args.push(...[columns].flat().flatMap((name) => ['--key-of', view, name]));
    }
  }
  args.push('--', ...(query == null ? names : [query]));
  // Node's own error would quote the value.
  if ([...args, url, password].join().includes('\0')) {
    throw new SubscribeError('arguments', 'an option has an invalid character');
  }
  const env = { ...process.env };
  if (url != null) env.MATERIALIZE_URL = url;
  if (password != null) env[PASSWORD_VARIABLE] = password;
  return { args, env };
}

/** @param {string[]} args @param {NodeJS.ProcessEnv} env */
async function start(args, env) {
  try {
    // The program exits when its stdin closes, so it cannot outlive this process. In its own
    // session it gets no Ctrl-C, which the application may want to handle. Its stderr is inherited,
    // so there is no second pipe to drain.
    const child = spawn(findProgram(), args, { env, stdio: ['pipe', 'pipe', 'inherit'], detached: true });
    await once(child, 'spawn');
    return child;
  } catch (error) {
    throw new SubscribeError('program', `cannot start mz-wasm-sink: ${/** @type {Error} */ (error).message}`);
  }
}

/**
 * Yields each line of JSON with the payload that follows it. It does not read ahead of a slow
 * consumer, or yield a truncated message.
 *
 * @param {import('node:stream').Readable} stream
 */
async function* completeMessages(stream) {
  /** @type {Buffer[]} */
  const pieces = [];
  let message = null;
  let missing = 0;
  // If the stream closed before the program was killed, the program could log a write error.
  for await (let chunk of stream.iterator({ destroyOnReturn: false })) {
    for (;;) {
      const end = message ? missing : chunk.indexOf('\n') + 1 || Infinity;
      if (end > chunk.length) break;
      const bytes = Buffer.concat([...pieces.splice(0), chunk.subarray(0, end)]);
      chunk = chunk.subarray(end);
      if (message) {
        yield { message, payload: bytes };
        message = null;
      } else {
        message = decode(() => ({ payload: 0, ...JSON.parse(bytes.toString()) }));
        missing = message.payload;
      }
    }
    pieces.push(chunk);
    missing -= chunk.length;
  }
}

/** @template T @param {() => T} parse @returns {T} */
function decode(parse) {
  try {
    return parse();
  } catch {
    // The cause may quote row values.
    throw new SubscribeError('program', 'cannot decode the output of mz-wasm-sink');
  }
}
