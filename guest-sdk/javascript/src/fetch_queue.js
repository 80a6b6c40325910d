// Queues the requests of `fetch`, so that any number of them stays within the host's limits.

import { retryable } from './error.js';
import { setPoller, timeoutError, timeouts, wake } from './event_loop.js';
import { start } from './http.js';
import { admit, open, record } from './requests.js';

/** @typedef {import('./http.js').Answer} Answer */
/** @typedef {import('./requests.js').SentRequest & { headers: [string, string][] }} QueuedRequest */

/** Above the default of `limits.http_in_flight`, and well below that of `limits.http_exchanges`. */
const WINDOW = 64;

const waiting = /** @type {Set<Job>} */ (new Set());
const started = /** @type {Set<Job>} */ (new Set());

const poller = {
  isBusy: () => started.size + waiting.size > 0,
  /** @param {number} ms */
  poll(ms) {
    let hasDelivered = false;
    for (const job of [...started]) {
      const isReady = job.exchange?.ready(ms);
      ms = 0;
      // Most responses arrive in order, so look further only if the oldest request is slow.
      if (!isReady && hasDelivered) break;
      if (isReady) job.deliver();
      hasDelivered ||= Boolean(isReady);
    }
    startWaiting();
  },
};

function startWaiting() {
  for (const job of waiting) {
    if (started.size >= WINDOW) return;
    job.start();
  }
}

/**
 * Sends a request when it is its turn.
 *
 * @param {QueuedRequest | Promise<QueuedRequest>} request
 * @param {AbortSignal | null | undefined} signal
 * @returns {Promise<Answer>}
 */
export function enqueue(request, signal) {
  setPoller(poller);
  return new Job(request, signal).response;
}

class Job {
  /** @type {QueuedRequest | undefined} */
  request;
  /** @type {import('./http.js').Exchange | undefined} */
  exchange;
  /** @type {(answer: Answer) => void} */
  resolve = () => {};
  /** @type {(reason: unknown) => void} */
  reject = () => {};

  /**
   * @param {QueuedRequest | Promise<QueuedRequest>} request
   * @param {AbortSignal | null | undefined} signal
   */
  constructor(request, signal) {
    admit();
    // The host applies a timeout from the moment when it sends the request, so queueing does not count.
    this.timeoutMs = signal && !signal.aborted ? timeouts.get(signal) : undefined;
    this.signal = this.timeoutMs === undefined ? signal : undefined;
    /** @type {Promise<Answer>} */
    this.response = new Promise((resolve, reject) => Object.assign(this, { resolve, reject }));
    this.abort = () => {
      if (this.request) record(this.request, retryable('aborted', 'it was aborted'));
      this.cancel(signal?.reason);
    };
    open.add(this);
    this.signal?.addEventListener('abort', this.abort);
    if (request instanceof Promise) {
      request.then(this.queue.bind(this), this.cancel.bind(this));
    } else {
      this.queue(request);
    }
  }

  get done() {
    return this.response.catch(() => {});
  }

  /** @param {QueuedRequest} request */
  queue(request) {
    this.request = request;
    if (this.signal?.aborted) return this.abort();
    if (!open.has(this)) return undefined;
    waiting.add(this);
    if (started.size < WINDOW) startWaiting();
    return wake();
  }

  start() {
    waiting.delete(this);
    try {
      this.exchange = start({ .../** @type {QueuedRequest} */ (this.request), timeoutMs: this.timeoutMs });
      started.add(this);
    } catch (thrown) {
      this.cancel(thrown);
    }
  }

  deliver() {
    try {
      this.resolve(/** @type {Answer} */ (this.exchange?.finish()));
    } catch (thrown) {
      // The contract has no separate case for a timeout, so only its text tells.
      const isTimeout = this.timeoutMs !== undefined && / within \d/.test(String(thrown));
      this.reject(isTimeout ? timeoutError() : thrown);
    }
    this.close();
  }

  /** @param {unknown} reason */
  cancel(reason) {
    this.exchange?.cancel(reason);
    this.reject(reason);
    this.close();
  }

  close() {
    waiting.delete(this);
    started.delete(this);
    open.delete(this);
    this.signal?.removeEventListener('abort', this.abort);
  }
}
