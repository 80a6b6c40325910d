// The engine of a world: a component without the author's code, which `attach` adds as data.

import { readFile } from 'node:fs/promises';

import { cached } from './cache.js';
import { witFiles } from './world.js';

/** The custom section in which the host looks for the script. */
const SECTION = 'mz-sink-script';

/** The name and the functions of each interface that a sink can export. */
const EXPORTS = new Map([
  ['sink', ['sink', 'describe', 'open', 'checkpoint', 'write', 'close']],
  ['maintenance', ['maintenance', 'run']],
  ['read-back', ['readBack', 'rows']],
  ['retirement', ['retirement', 'belongings', 'retire']],
]);

/** The files of the SDK that make an engine. */
const BUILDERS = ['./binary.js', './componentize.js', './launcher.js', './preinitialize.js', './snapshot.js'];

/**
 * Builds the engine, unless an earlier build of any project has needed the same one.
 *
 * @param {{ folder: string, world: string, isDerived?: boolean }} project
 * @param {{ wit: string, features: string[], imports: string[], exported: string[] }} bundled
 * @returns {Promise<Buffer>}
 */
export async function engineFor(project, { wit, features, imports, exported }) {
  const read = (/** @type {string} */ path) => readFile(new URL(path, import.meta.url), 'utf8');
  const members = imports.map((path, index) => `'${path}': import${index}`);
  const source = [
    `import * as source from 'materialize:script/source@0.1.0';`,
    ...imports.map((path, index) => `import * as import${index} from '${path}';`),
    (await read('../src/engine.js')).replace('export function', 'function'),
    `const exported = exporter(source, { ${members} });`,
    ...['sink', ...exported].map((each) => {
      const [name, ...methods] = EXPORTS.get(each) ?? [];
      return `export const ${name} = exported('${name}', ${JSON.stringify(methods)});`;
    }),
  ].join('\n');
  const inputs = { source, features, world: project.world, files: await witFiles(project, wit) };
  // After an upgrade of the SDK, the installed compiler need not be the one that it asks for.
  const compiler = new URL('../package.json', import.meta.resolve('@bytecodealliance/componentize-js')).href;
  const tools = [JSON.parse(await read(compiler)).version, ...(await Promise.all(BUILDERS.map(read)))];
  return cached(JSON.stringify([inputs, tools]), async () => {
    console.log('building the JavaScript engine for these capabilities, once; later builds of all projects reuse it');
    return (await import('./componentize.js')).componentize(inputs);
  });
}

/**
 * Returns the component.
 *
 * @param {Buffer} engine
 * @param {string} script
 * @returns {Buffer}
 */
export function attach(engine, script) {
  const content = Buffer.from(String.fromCharCode(SECTION.length) + SECTION + script);
  const size = [0, 7, 14, 21].map((shift) => (content.length >>> shift) | 0x80);
  return Buffer.concat([engine, Buffer.from([0, ...size, content.length >>> 28]), content]);
}
