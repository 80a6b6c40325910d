// Chooses the parts of WASI that the engine keeps. A sink whose code needs none imports none.

import { parse } from 'acorn';

/**
 * @typedef {object} Usage
 * @property {string[]} features The features of componentize-js to enable.
 * @property {boolean} hasEventLoop Whether the code can wait for timers or `fetch`.
 * @property {boolean} usesTimers
 * @property {boolean} usesFetch
 */

/**
 * Looks for the names of global objects in the code of the author and of libraries. Any mention
 * counts, because a needless import grants nothing.
 *
 * @param {string} code
 * @param {string[]} capabilities The interfaces of the contract that the world imports.
 * @returns {Usage}
 */
export function usageOf(code, capabilities) {
  const names = new Set();
  parse(code, {
    ecmaVersion: 'latest',
    sourceType: 'module',
    onToken: (token) => void ('value' in token && names.add(token.value)),
  });
  const uses = (/** @type {string[]} */ ...all) => all.every((name) => names.has(name));
  const timers = uses('setTimeout') || uses('setInterval') || uses('AbortSignal', 'timeout');
  const hasEventLoop = timers || uses('fetch');
  const isNeeded = {
    clocks: hasEventLoop || uses('Date') || uses('performance'),
    random: uses('Math', 'random') || uses('crypto'),
    stdio: uses('console') && !capabilities.includes('log'),
  };
  const features = Object.entries(isNeeded).flatMap(([name, needed]) => (needed ? [name] : []));
  return { features, hasEventLoop, usesTimers: timers, usesFetch: uses('fetch') };
}
