// Bundles the sink, its dependencies and the SDK into one module.

import { isBuiltin } from 'node:module';
import { fileURLToPath } from 'node:url';

import { build } from 'esbuild';

import { withoutProperties } from './expressions.js';
import { WITH_GLOBALS } from './project.js';
import { Refusal } from './refusal.js';

const CONTRACT = /^materialize:sink\/([\w-]+)@/;
const GLOBALS = 'mz-sink:globals';
/** Nothing is written there: it names the code in the bundler's answer. */
const OUTPUT = 'sink.js';

const sdk = (path) => JSON.stringify(fileURLToPath(new URL(`../src/${path}`, import.meta.url)));

/** The code, and the map from its lines to the author's. */
export async function bundle(project) {
  const { source, folder } = project;
  // The globals must be set before any module of the author or of a library uses them.
  const entry = `
    import '${GLOBALS}';
    import * as author from ${JSON.stringify(source)};
    import { component } from ${sdk('component.js')};
    export const sink = component(author.default);
  `;
  let result;
  try {
    result = await build({
      stdin: { contents: entry, resolveDir: folder, sourcefile: 'component' },
      bundle: true,
      write: false,
      outfile: OUTPUT,
      sourcemap: 'external',
      metafile: true,
      format: 'esm',
      target: 'es2022',
      // Of packages that have code for Node and for browsers, this takes the one for browsers.
      platform: 'browser',
      conditions: ['mz-sink-component', 'module'],
      logLevel: 'silent',
      absWorkingDir: folder,
      plugins: [globals(project), contract(project), noNode()],
    });
  } catch (error) {
    if (!error.errors) throw error;
    throw new Refusal(error.errors.map(shown).join('\n'));
  }
  checkCapabilities(project, result.metafile.outputs[OUTPUT].imports);
  const [map, code] = [`${OUTPUT}.map`, OUTPUT].map((name) =>
    result.outputFiles.find(({ path }) => path.endsWith(name)),
  );
  return { code: withoutProperties(code.text), map: JSON.parse(map.text) };
}

/** The engine's global objects, implemented with the capabilities that the world imports. */
function globals({ capabilities, folder }) {
  const present = WITH_GLOBALS.filter((name) => capabilities.includes(name));
  const absent = WITH_GLOBALS.filter((name) => !capabilities.includes(name));
  const lines = present.map(
    (name) => `import { install as ${name} } from ${sdk(`globals/${name}.js`)}; ${name}();`,
  );
  lines.push(`import { without } from ${sdk('globals/absent.js')};`);
  lines.push(`without(${JSON.stringify(absent)});`);
  return {
    name: 'globals',
    setup(build) {
      build.onResolve({ filter: /^mz-sink:globals$/ }, ({ path }) => ({
        path,
        namespace: 'mz-sink',
      }));
      build.onLoad({ filter: /.*/, namespace: 'mz-sink' }, () => ({
        contents: lines.join('\n'),
        resolveDir: folder,
      }));
    },
  };
}

/**
 * Keeps the contract's interfaces as imports, in the versions that the world names, and removes
 * those that nothing uses.
 */
function contract({ versions }) {
  const inWorld = (path) => {
    const [start, name] = CONTRACT.exec(path);
    return versions.has(name) ? start + versions.get(name) : path;
  };
  return {
    name: 'contract',
    setup(build) {
      build.onResolve({ filter: CONTRACT }, ({ path }) => ({
        path: inWorld(path),
        external: true,
        sideEffects: false,
      }));
    },
  };
}

function noNode() {
  return {
    name: 'no-node',
    setup(build) {
      build.onResolve({ filter: /^(node:)?[\w/]+$/ }, ({ path, importer }) => {
        if (!isBuiltin(path)) return undefined;
        const text = `${path} is a part of Node, and a sink runs without Node: use fetch, and packages that also run in browsers`;
        return { errors: [{ text, detail: importer }] };
      });
    },
  };
}

function checkCapabilities({ capabilities }, imports) {
  for (const { path } of imports) {
    const name = CONTRACT.exec(path)?.[1];
    if (name && !capabilities.includes(name)) {
      throw new Refusal(
        `the sink uses ${name}, which its world does not have: add \`import ${path};\` to wit/world.wit`,
      );
    }
  }
}

function shown({ text, location }) {
  const missing = /^Could not resolve "([^"./][^"]*)"$/.exec(text)?.[1];
  if (missing) text += `: run \`npm install ${missing}\``;
  if (!location) return text;
  const { file, line, column, lineText } = location;
  return `${file}:${line}:${column + 1}: ${text}\n    ${lineText.trim()}`;
}
