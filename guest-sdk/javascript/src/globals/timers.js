// The global timer functions, on the SDK's event loop.

import { fail, timeoutError, timeouts, timers, wake } from '../event_loop.js';
import { running } from '../running.js';

/**
 * @param {boolean} repeats
 * @returns {(callback: (...values: unknown[]) => void, ms?: number, ...values: unknown[]) => number}
 */
const starter =
  (repeats) =>
  (callback, ms, ...values) => {
    if (!running()) throw new Error('a timer cannot start before `open`');
    const run = () => {
      try {
        callback(...values);
      } catch (thrown) {
        fail(thrown);
      }
    };
    wake();
    return timers.add(run, Math.max(0, Math.ceil(Number(ms)) || 0), repeats);
  };

export function install() {
  const setTimeout = starter(false);
  const clear = (/** @type {number} */ id) => timers.remove(id);
  const setInterval = starter(true);
  Object.assign(globalThis, { setTimeout, setInterval, clearTimeout: clear, clearInterval: clear });
  AbortSignal.timeout = (ms) => {
    const controller = new AbortController();
    setTimeout(() => controller.abort(timeoutError()), ms);
    timeouts.set(controller.signal, Math.min(Math.max(1, Math.ceil(ms) || 0), 2 ** 32 - 1));
    return controller.signal;
  };
}
