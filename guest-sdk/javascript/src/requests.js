// Tracks the requests of one call of the sink: which are open, which have failed, and which responses
// are unread.

import { retryable } from './error.js';
import { afterMicrotasks, timers } from './event_loop.js';
import { Failures } from './failures.js';
import { UnreadResponses, watch } from './unread.js';

/** @typedef {import('./error.js').SinkError} SinkError */
/** @typedef {import('./http.js').Answer} Answer */
/** @typedef {{ method: string, url: string, body: Uint8Array }} SentRequest */
/** @typedef {{ cancel(reason: unknown): void, done?: Promise<unknown> }} OpenRequest */

/** A longer timeout, such as one that refreshes a token, is meant to outlive its call. */
const MAX_BACKOFF_MS = 30_000;

/** How many timeouts in a row are skipped. A failed call may have a long queue of tasks that sleep. */
const ROUNDS = { afterSuccess: 10, afterFailure: 10_000 };

/** The methods that deliver rows. The others may ignore a response, as when a table already exists. */
const DELIVERING = ['put', 'delete', 'send'];

/** Requests that are queued or in flight. */
export const open = /** @type {Set<OpenRequest>} */ (new Set());

/**
 * The failures that no retry has made good, while a method of the short form runs.
 *
 * @type {Failures | undefined}
 */
let failures;
/**
 * Defined while a method of the short form delivers rows.
 *
 * @type {UnreadResponses | undefined}
 */
let unread;
let isCancelling = false;
let admitted = 0;

const cancelled = () => retryable('cancelled', 'the call that made this request has failed');

/** Throws if the request would belong to a call that has failed. */
export function admit() {
  admitted += 1;
  if (isCancelling) throw cancelled();
}

/**
 * @param {SentRequest} request
 * @param {SinkError} [failure]
 */
export const record = (request, failure) => failures?.record(request, failure);

export function recordRejection() {
  failures?.recordRejection();
  unread?.recordRejection();
}

/**
 * @param {SentRequest} request
 * @param {Answer} answer
 */
export const recordResponse = (request, answer) => unread?.record(request, answer);

/**
 * Returns `response`, which is the form in which the sink gets `answer`, and notices when it is read.
 *
 * @template {{ status: number }} Watched
 * @param {Watched} response
 * @param {Answer} answer
 * @returns {Watched}
 */
export const watched = (response, answer) =>
  unread ? watch(response, (part) => unread?.markRead(answer, part)) : response;

export function forgetLastFailure() {
  if (!failures?.forgetLast()) unread?.forgetLast();
}

/**
 * Runs the timeouts of a call that has ended, and refuses the requests that they start. In a later
 * call, those could overwrite newer rows. Dropping the timeouts instead would leave tasks that never
 * finish, and that hold the slots of a concurrency limiter.
 *
 * @param {number} lastTimer The last timer before the call.
 * @param {number} maxDelay
 * @param {number} rounds
 */
async function drainTimers(lastTimer, maxDelay, rounds) {
  isCancelling = true;
  for (let left = rounds; left > 0 && timers.expireAfter(lastTimer, maxDelay); left -= 1) {
    await afterMicrotasks();
  }
  isCancelling = false;
}

/** Waits for the calls of `fetch` that nobody has awaited. */
export async function finishOpen() {
  for (const { done } of open) await done;
  open.clear();
}

/** Cancels the requests of a failed call. In a later call, they could overwrite newer rows. */
export async function cancelOpen() {
  if (open.size === 0) return;
  isCancelling = true;
  for (const request of open) request.cancel(cancelled());
  // A client with a queue of its own now tries its other requests.
  await afterMicrotasks();
  isCancelling = false;
}

/**
 * Runs a method of the short form, and throws if its requests may not all have been applied.
 *
 * @template T
 * @param {string} method
 * @param {() => Promise<T>} call
 * @returns {Promise<T>}
 */
export async function guarded(method, call) {
  const lastTimer = timers.lastId;
  failures = new Failures();
  unread = DELIVERING.includes(method) ? new UnreadResponses(method) : undefined;
  try {
    const result = await call();
    const before = admitted;
    // Client libraries take several microtasks to start a request.
    if (open.size === 0) await afterMicrotasks();
    if (open.size === 0) await drainTimers(lastTimer, MAX_BACKOFF_MS, ROUNDS.afterSuccess);
    if (open.size > 0 || admitted > before) {
      throw retryable(
        'request-open',
        `${method} returned while a request was still open (missing await): await or return every request`,
      );
    }
    const failure = failures.unhandled();
    // The host has refused the request, and would refuse a retry.
    if (failure?.kind === 'permanent') throw failure;
    if (failure) {
      throw retryable(
        'request-failed',
        `${method} returned although a request failed and no identical one succeeded (${failure.message}): return the response, or check its status and throw, or call \`context.markHandled()\` if you have dealt with it`,
        { retryAfterMs: failure.retryAfterMs },
      );
    }
    const ignored = unread?.error();
    if (ignored) throw ignored;
    return result;
  } catch (thrown) {
    await cancelOpen();
    await drainTimers(lastTimer, Infinity, ROUNDS.afterFailure);
    timers.removeAfter(lastTimer);
    throw thrown;
  } finally {
    failures = undefined;
    unread = undefined;
  }
}
