// Embeds the part of the source map that stack traces need.

import { SourceMap } from 'node:module';
import { relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

import { LINES } from '../src/traceback.js';

const SDK = fileURLToPath(new URL('../src/', import.meta.url));

/**
 * Puts the table at the start of the first line, so that all lines stay where they are.
 *
 * @param {string} code
 * @param {import('node:module').SourceMapPayload} payload
 * @param {string} folder
 * @returns {string}
 */
export function withLineTable(code, payload, folder) {
  const map = new SourceMap(payload);
  const nameOf = (/** @type {string} */ source) =>
    resolve(folder, source).startsWith(SDK) ? '' : relative(folder, resolve(folder, source));
  /** @type {import('../src/traceback.js').LineTable} */
  const { files, runs } = { files: payload.sources.map(nameOf), runs: [] };
  const lines = code.split('\n');
  for (const [index, text] of lines.entries()) {
    const entry = map.findEntry(index, Math.max(text.search(/\S/), 0));
    if (!('originalSource' in entry) || entry.generatedLine !== index) continue;
    const [start, file, line] = runs.at(-1) ?? [0, -1, 0];
    const source = payload.sources.indexOf(entry.originalSource);
    if (source !== file || (files[file] && entry.originalLine - index !== line - start)) {
      runs.push([index + 1, source, entry.originalLine + 1]);
    }
  }
  runs.push([lines.length + 1, -1, 0]);
  const table = JSON.stringify(JSON.stringify({ files, runs }));
  return `globalThis[Symbol.for('${LINES}')] = ${table}; ${code}`;
}
