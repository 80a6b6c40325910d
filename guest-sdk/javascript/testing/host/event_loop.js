// Node's event loop, in place of the engine's.

const TASKS = /^(Timeout|Immediate|TCP|Connect|GetAddrInfo)/;

// A test may replace the global ones.
const { setTimeout: setNodeTimeout, clearTimeout: clearNodeTimeout } = globalThis;

/** @returns {boolean} */
export function mayHaveTasks() {
  /** @type {string[]} */
  const resources = Reflect.get(globalThis, 'process').getActiveResourcesInfo();
  return resources.some((name) => TASKS.test(name));
}

/**
 * @param {() => void} task
 * @param {number} ms
 * @returns {() => void} Cancels it.
 */
export function defer(task, ms) {
  const id = setNodeTimeout(task, ms);
  return () => clearNodeTimeout(id);
}
