// The world of a component: the project's own, or one derived from its code.

import { readFile, readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { OPTIONAL } from '../src/optional.js';

/** The version of the contract in the SDK's `wit` folder. */
export const CONTRACT = '0.1.3';

const CONTRACT_FOLDER = fileURLToPath(new URL('../wit', import.meta.url));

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

/** The package with which an engine gets its script from the host. */
const SCRIPT_PACKAGE = `package materialize:script@0.1.0;

interface source {
    read: func() -> list<u8>;
    fail: func(reason: string);
}
`;

/**
 * The WIT files of an engine by their paths: the project's, the world, and the packages that it needs.
 *
 * @param {{ folder: string, isDerived?: boolean }} project
 * @param {string} world
 * @returns {Promise<Record<string, string>>}
 */
export async function witFiles({ folder, isDerived }, world) {
  const own = isDerived ? {} : await filesIn(join(folder, 'wit'), '.');
  const contract = await filesIn(CONTRACT_FOLDER, contractFolder(own, CONTRACT));
  const start = /^(?:(?!\/\/).)*?\bworld\s+[\w-]+\s*\{/m;
  return {
    ...own,
    ...contract,
    'deps/materialize-script/source.wit': SCRIPT_PACKAGE,
    'world.wit': world.replace(start, '$& import materialize:script/source@0.1.0;'),
  };
}

/**
 * Where a version of the contract belongs among `files`: a package may be defined only once.
 *
 * @param {Record<string, string>} files
 * @param {string} version
 * @returns {string}
 */
export function contractFolder(files, version) {
  const isContract = (/** @type {string} */ path) =>
    path.endsWith('/host.wit') && files[path].includes(`package materialize:sink@${version};`);
  const found = Object.keys(files).find(isContract);
  return found?.slice(0, -'/host.wit'.length) ?? `deps/materialize-sink-${version}`;
}

/**
 * The WIT files below a folder, with `prefix` before their paths. Symbolic links are followed.
 *
 * @param {string} folder
 * @param {string} prefix
 * @returns {Promise<Record<string, string>>}
 */
export async function filesIn(folder, prefix) {
  /** @type {Record<string, string>} */
  const files = {};
  for (const name of (await readdir(folder)).sort()) {
    const [path, key] = [join(folder, name), join(prefix, name)];
    if (name.endsWith('.wit')) files[key] = await readFile(path, 'utf8');
    else if ((await stat(path)).isDirectory()) Object.assign(files, await filesIn(path, key));
  }
  return files;
}

/**
 * The functions and classes of an interface of the contract, by their names in JavaScript.
 *
 * @param {string} name
 * @returns {Promise<string[]>}
 */
export async function membersOf(name) {
  const wit = Object.values(await filesIn(CONTRACT_FOLDER, '.')).join('\n');
  const body = wit.split(`\ninterface ${name} {`)[1]?.split('\n}')[0] ?? '';
  const members = body.matchAll(/^ {4}(?:([\w-]+): func|resource ([\w-]+))/gm);
  return Array.from(members, ([, func, resource]) =>
    (func ?? `-${resource}`).replace(/-(\w)/g, (_, letter) => letter.toUpperCase()),
  );
}
