// The global `console`. It writes to the sink's log.

import * as log from '../log.js';
import { setReporter } from '../traceback.js';

const LEVELS = {
  trace: 'trace',
  debug: 'debug',
  log: 'info',
  info: 'info',
  warn: 'warn',
  error: 'error',
};

function shown(value) {
  if (typeof value === 'string' || value instanceof Error) return String(value);
  try {
    return JSON.stringify(value) ?? String(value);
  } catch {
    return Object.prototype.toString.call(value);
  }
}

export function install() {
  setReporter((text, field = 'mz:traceback', value = '') => log.trace(text, { [field]: value }));
  for (const [method, level] of Object.entries(LEVELS)) {
    console[method] = (...values) => log[level](values.map(shown).join(' '));
  }
}
