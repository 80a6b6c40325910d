// Globals whose part of WASI the build left out, because the code does not mention them. Without this
// module, the engine would return a wrong value or stop the component without a message.

import { permanent } from '../error.js';
import { replaceDate } from './date.js';

const refuse = (name) => () => {
  throw permanent(
    'not-there',
    `${name} is not available, because the build did not find that name in the code: use it by name`,
  );
};

const ABSENT = {
  http() {
    globalThis.fetch = refuse('fetch');
  },
  clocks() {
    replaceDate(refuse('Date'));
    performance.now = refuse('performance');
  },
  random() {
    Math.random = refuse('Math.random');
    Object.defineProperty(crypto, 'getRandomValues', { value: refuse('crypto') });
    Object.defineProperty(crypto, 'randomUUID', { value: refuse('crypto') });
  },
  timers() {
    globalThis.setTimeout = refuse('setTimeout');
    globalThis.setInterval = refuse('setInterval');
  },
};

export function keepOnly(features) {
  for (const [feature, remove] of Object.entries(ABSENT)) {
    if (!features.includes(feature)) remove();
  }
}
