// The world of a component: the project's own, or one derived from its code.

import { OPTIONAL } from '../src/optional.js';

/** The version of the contract in the SDK's `wit` folder. */
export const CONTRACT = '0.1.3';

/**
 * @typedef {object} World
 * @property {string} [text] The project's `wit/world.wit`, if it has one.
 * @property {Map<string, string>} versions The version of each interface that the text names.
 * @property {string[]} capabilities
 * @property {string[]} exported The optional exports.
 */

/** The words by which a sink's source usually defines each optional export. */
const HINTS = {
  maintenance: /\bmaintain\s*[(:,]/,
  'read-back': /(?<!\.)\b(list|readBack)\s*[(:,]/,
  retirement: /(?<!\.)\b(clear|retire)\s*[(:,]/,
};

/**
 * Only the engine may run the sink, so the build starts with this guess. If it is wrong, loading the
 * sink fails with the right answer.
 *
 * @param {string} source
 * @returns {string[]}
 */
export const guessExports = (source) =>
  Object.keys(OPTIONAL).filter((name) => Reflect.get(HINTS, name).test(source));

/**
 * The world to build. `fetch` adds `http` to a project's own, in the version that the code imports.
 *
 * @param {World} world
 * @param {string[]} imports The interfaces that the code imports, with their versions.
 * @returns {string}
 */
export function worldText({ text, exported }, imports) {
  if (text === undefined) {
    const exports = ['sink', ...exported].map((name) => `materialize:sink/${name}@${CONTRACT}`);
    const lines = [...imports.map((name) => `import ${name};`), ...exports.map((name) => `export ${name};`)];
    return `package local:sink;\n\nworld sink {\n${lines.join('\n')}\n}\n`;
  }
  const http = imports.find((name) => name.startsWith('materialize:sink/http@'));
  if (!http) return text;
  return text
    .replace(/\/\/.*$/gm, '')
    .replace(/\bimport\s+materialize:sink\/http@[^;]*;/, '')
    .replace(/\bworld\s+[\w-]+\s*\{/, `$& import ${http};`);
}
