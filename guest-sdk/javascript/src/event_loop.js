// Runs timers and waits for requests, in turns that the engine's event loop starts.
//
// The engine holds a host resource for each of its timers and requests, polls all of them in every
// turn, and never frees those of a request. So the SDK keeps both itself.

import { defer } from '#host/event_loop';
import { TimerQueue } from './timers.js';

/**
 * @typedef {object} Poller
 * @property {() => boolean} isBusy
 * @property {(ms: number) => void} poll Delivers responses, and waits at most this long for one.
 */

/** The engine has tasks of its own, such as reading a `Blob`, so no turn blocks for longer. */
const SLICE_MS = 10;

/** After this many turns in a row without timers or requests, nothing more will happen. */
const IDLE_TURNS = 100;

export const timers = new TimerQueue();

/** The signals of `AbortSignal.timeout`, each with its delay in milliseconds. */
export const timeouts = /** @type {WeakMap<AbortSignal, number>} */ (new WeakMap());

export const timeoutError = () => new DOMException('The operation timed out.', 'TimeoutError');

let isEnabled = false;
let idleTurns = 0;
/** @type {Poller | undefined} */
let poller;
/** @type {{ cancel: () => void, ms: number } | undefined} */
let nextTurn;
/** @type {(() => void) | undefined} */
let onStall;
/** @type {((thrown: unknown) => void) | undefined} */
let onError;

/** The build enables the loop if the code mentions timers or `fetch`. It needs a WASI clock. */
export function enable() {
  isEnabled = true;
}

export const hasEventLoop = () => isEnabled;

/** @param {Poller} value */
export function setPoller(value) {
  poller = value;
}

/** Must be called after a timer or a request was added. */
export function wake() {
  idleTurns = 0;
  schedule(0);
}

/**
 * Resolves when all microtasks have run.
 *
 * @returns {Promise<void>}
 */
export function afterMicrotasks() {
  return new Promise((resolve) => (isEnabled || poller ? defer(resolve, 0) : resolve()));
}

/**
 * Returns whether the promise settles, which it cannot once there are no timers or requests.
 *
 * @param {Promise<unknown>} promise
 * @returns {Promise<boolean>}
 */
export async function runUntil(promise) {
  wake();
  try {
    return await new Promise((resolve, reject) => {
      onError = reject;
      onStall = () => resolve(false);
      const settle = () => resolve(true);
      promise.then(settle, settle);
    });
  } finally {
    onStall = onError = undefined;
  }
}

/**
 * Fails the running call with an exception that nothing could catch.
 *
 * @param {unknown} thrown
 */
export function fail(thrown) {
  // The abandoned call must not resume during a later one.
  timers.removeAfter(0);
  onError?.(thrown);
}

/** @param {number} ms */
function schedule(ms) {
  if (nextTurn && nextTurn.ms <= ms) return;
  nextTurn?.cancel();
  nextTurn = { cancel: defer(turn, ms), ms };
}

function turn() {
  nextTurn = undefined;
  // What a timer has resolved must run before the loop blocks.
  const ms = timers.runDue() ? 0 : timers.msUntilNext();
  if (poller?.isBusy()) {
    poller.poll(Math.min(ms, SLICE_MS));
    wake();
  } else if (ms < Infinity) {
    schedule(ms);
  } else if (onStall) {
    idleTurns += 1;
    if (idleTurns < IDLE_TURNS) schedule(SLICE_MS);
    else onStall();
  }
}
