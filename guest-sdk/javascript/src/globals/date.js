// A `Date` that gets the current time from a function.

import { running } from '../running.js';

/** The engine's own clock always shows the time at which the component was built. */
export function replaceDate(nowAtHost) {
  const Frozen = globalThis.Date;
  const now = () => (running() ? nowAtHost() : Frozen.now());
  globalThis.Date = new Proxy(Frozen, {
    construct: (target, values, newTarget) =>
      Reflect.construct(target, values.length === 0 ? [now()] : values, newTarget),
    apply: () => new Frozen(now()).toString(),
    get: (target, name) => (name === 'now' ? now : Reflect.get(target, name)),
  });
  Frozen.prototype.constructor = globalThis.Date;
}
