// Notes when a sink starts to use the engine's event loop.

import { markUsed } from '../host/event_loop.js';

export function install() {
  globalThis.fetch = abortable(globalThis.fetch);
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

/**
 * The engine ignores an abort while a request with a body waits for its response.
 *
 * @param {typeof fetch} send
 * @returns {typeof fetch}
 */
function abortable(send) {
  return (resource, options) => {
    const signal = options?.signal ?? (resource instanceof Request ? resource.signal : undefined);
    const response = send(resource, options);
    if (!signal) return response;
    return new Promise((resolve, reject) => {
      const abort = () => reject(signal.reason);
      signal.addEventListener('abort', abort);
      response.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
    });
  };
}
