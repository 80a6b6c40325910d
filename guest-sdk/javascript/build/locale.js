// Finds code that needs `Intl` or RSA. The engine has neither, so unit tests on Node would give other results.

import { SourceMap } from 'node:module';

import { parse } from 'acorn';

import { packageOf } from './node_only.js';

const DATES = 'moment-timezone for dates';
const NUMBERS = 'currency.js for amounts';
const VIEW = 'do this in the view';

/** What each name does in a sink, and what to use instead. */
const PROBLEMS = new Map([
  ['Intl', `does not exist in a sink; use ${DATES}, or ${NUMBERS}`],
  ['toLocaleString', `ignores its locale and options in a sink; use ${DATES}, or ${NUMBERS}`],
  ['toLocaleDateString', `ignores its locale and time zone in a sink; use ${DATES}`],
  ['toLocaleTimeString', `ignores its locale and time zone in a sink; use ${DATES}`],
  ['toLocaleLowerCase', `ignores its locale in a sink; use toLowerCase, or ${VIEW}`],
  ['toLocaleUpperCase', `ignores its locale in a sink; use toUpperCase, or ${VIEW}`],
  ['RSASSA-PKCS1-v1_5', 'crashes a sink that signs with it in crypto.subtle; use a cloud identity, or sign in plain JavaScript'],
  ['localeCompare', `ignores its locale and options in a sink; use < and >, or ${VIEW}`],
]);

/** These mention such names, but bring their own data. */
const SELF_CONTAINED = ['moment', 'moment-timezone'];

/**
 * Returns a warning for each use in the author's code, and one for each package that formats with them.
 *
 * @param {{ code: string, map: string }} bundled The sink and its packages, without the SDK.
 * @returns {string[]}
 */
export function localeWarnings({ code, map }) {
  if (![...PROBLEMS.keys()].some((name) => code.includes(name))) return [];
  const sources = new SourceMap(JSON.parse(map));
  /** @type {Map<string, string>} */
  const warnings = new Map();
  /** @param {import('acorn').Token} token */
  const onToken = (token) => {
    const name = 'value' in token ? String(token.value) : '';
    if (!PROBLEMS.has(name) || !token.loc) return;
    const entry = sources.findEntry(token.loc.start.line - 1, token.loc.start.column);
    if (!('originalSource' in entry)) return;
    const problem = PROBLEMS.get(name);
    const owner = packageOf(entry.originalSource);
    if (!owner) {
      const place = `${entry.originalSource}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
      warnings.set(place, `${place}: ${name} ${problem}`);
      // Clients fold and sort the names of headers, which are ASCII.
    } else if (!SELF_CONTAINED.includes(owner) && !/Case$|Compare$/.test(name)) {
      if (warnings.has(owner) && name !== 'Intl') return;
      warnings.set(owner, `the package ${owner} uses ${name}, which ${problem}`);
    }
  };
  parse(code, { ecmaVersion: 'latest', sourceType: 'module', locations: true, onToken });
  return [...warnings.values()];
}
