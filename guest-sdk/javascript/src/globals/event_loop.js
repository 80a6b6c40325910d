// Notes when a sink starts to use the engine's event loop.

import { markUsed } from '../host/event_loop.js';

export function install() {
  /** @type {[object, string][]} */
  const functions = [
    [globalThis, 'setTimeout'],
    [globalThis, 'setInterval'],
    [globalThis, 'fetch'],
    [AbortSignal, 'timeout'],
  ];
  for (const [owner, name] of functions) {
    const original = Reflect.get(owner, name);
    Reflect.set(owner, name, (/** @type {unknown[]} */ ...values) => {
      markUsed();
      return original.apply(owner, values);
    });
  }
}
