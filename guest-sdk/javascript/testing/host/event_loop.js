// Node's event loop, in place of the engine's.

const TASKS = /^(Timeout|Immediate|TCP|Connect|GetAddrInfo)/;

/** @returns {boolean} */
export function mayHaveTasks() {
  /** @type {string[]} */
  const resources = Reflect.get(globalThis, 'process').getActiveResourcesInfo();
  return resources.some((name) => TASKS.test(name));
}
