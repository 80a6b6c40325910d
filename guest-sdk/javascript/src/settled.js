// Waits for a promise of the sink, and reports one that nothing can settle.

import { mayHaveTasks } from '#host/event_loop';
import { hasEventLoop, runUntil } from './event_loop.js';
import { free } from './passed.js';

/**
 * If this many turns of the engine's queue pass without a call to the host, nothing more will
 * happen. This takes a second or more. The engine itself would trap without a message.
 */
const TURNS = 1_000_000;

let turns = 0;

/** Called before each call of the host. The sink makes progress, and the last such call is over. */
export function progress() {
  turns = 0;
  free();
}

/**
 * Returns the value, or the value of the promise. Throws when the promise will never be settled.
 */
export async function settled(value, call) {
  if (typeof value?.then !== 'function') return value;
  const promise = Promise.resolve(value);
  if (await (hasEventLoop() ? runUntil : spinUntil)(promise)) return promise;
  throw new Error(
    `the promise of ${call} never settles: a sink can wait only for timers, \`fetch\` and the host`,
  );
}

/** Without an event loop, only microtasks can settle a promise. */
async function spinUntil(promise) {
  let isSettled = false;
  const settle = () => {
    isSettled = true;
  };
  promise.then(settle, settle);
  for (progress(); !isSettled; turns += 1) {
    // In Node, timers make no progress while this loop keeps the queue busy.
    if (turns % 16 === 0 && mayHaveTasks()) break;
    if (turns > TURNS) return false;
    await undefined;
  }
  return true;
}
