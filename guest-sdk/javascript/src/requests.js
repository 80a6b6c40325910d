// Tracks the requests of one call of the sink: which are open, and which have failed.

import { retryable } from './error.js';
import { afterMicrotasks, timers } from './event_loop.js';

/** @typedef {import('./error.js').SinkError} SinkError */
/** @typedef {{ method: string, url: string, body: Uint8Array }} SentRequest */
/** @typedef {{ cancel(reason: unknown): void, done?: Promise<unknown> }} OpenRequest */

/** Requests that are queued or in flight. */
export const open = /** @type {Set<OpenRequest>} */ (new Set());

/**
 * The failures that no retry has made good, while a method of the short form runs.
 *
 * @type {Map<string, SinkError> | undefined}
 */
let failures;
let isCancelling = false;
let admitted = 0;

const cancelled = () => retryable('cancelled', 'the call that made this request has failed');

/** Throws if the request would belong to a call that has failed. */
export function admit() {
  if (isCancelling) throw cancelled();
  admitted += 1;
}

/**
 * Records the outcome of a request. A retry may go to another host.
 *
 * @param {SentRequest} request
 * @param {SinkError} [failure]
 */
export function record({ method, url, body }, failure) {
  if (!failures || (!failure && failures.size === 0)) return;
  const key = `${method} ${url.replace(/^\w+:\/\/[^/?#]*\/?|#.*/g, '')} ${body.join()}`;
  if (failure) failures.set(key, failure);
  else failures.delete(key);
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
  failures = new Map();
  try {
    const result = await call();
    const before = admitted;
    // Client libraries take several microtasks to start a request.
    if (open.size === 0) await afterMicrotasks();
    if (open.size > 0 || admitted > before) {
      throw retryable(
        'request-open',
        `${method} returned while a request was still open (missing await): await or return every request`,
      );
    }
    const [failure] = failures.values();
    if (failure) {
      throw retryable(
        'request-failed',
        `${method} returned although a request failed and was not retried (${failure.message}): return the response, or check its status and throw`,
        { retryAfterMs: failure.retryAfterMs },
      );
    }
    return result;
  } catch (thrown) {
    await cancelOpen();
    // A client that is backing off would repeat its request in a later call.
    timers.removeAfter(lastTimer);
    throw thrown;
  } finally {
    failures = undefined;
  }
}
