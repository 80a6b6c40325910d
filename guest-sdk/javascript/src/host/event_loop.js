// The engine's event loop, of which the SDK needs one timer at a time.

const { setTimeout: setEngineTimeout, clearTimeout: clearEngineTimeout } = globalThis;

/**
 * Runs `task` after all microtasks, and not before `ms` have passed.
 *
 * @param {() => void} task
 * @param {number} ms
 * @returns {() => void} Cancels it.
 */
export function defer(task, ms) {
  const id = setEngineTimeout(task, ms);
  return () => clearEngineTimeout(id);
}

/** Timers and requests are the SDK's own, so the engine has no others. */
export const mayHaveTasks = () => false;
