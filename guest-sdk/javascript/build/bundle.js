// Bundles the sink, its dependencies and the SDK into one script: an async function for `src/engine.js`.

import { readFile } from 'node:fs/promises';
import { isBuiltin } from 'node:module';
import { fileURLToPath } from 'node:url';

import { build } from 'esbuild';

import { withoutProperties } from './expressions.js';
import { usageOf } from './features.js';
import { withLineTable } from './lines.js';
import { localeWarnings } from './locale.js';
import { NodeOnlyImports } from './node_only.js';
import { Refusal } from './refusal.js';
import { CONTRACT as LATEST, membersOf, worldText } from './world.js';

const CONTRACT = /^materialize:sink\/([\w-]+)@/;
const GLOBALS = 'mz-sink:globals';
/** Nothing is written there: it names the code in the bundler's answer. */
const OUTPUT = 'sink.js';
/** The parameters of the script. */
const [IMPORTS, LOADED] = ['mzSinkImports', 'mzSinkLoaded'];
/** The namespace of the modules that stand for the contract's interfaces. */
const HOST = 'mz-sink-host';

const sdk = (path) => JSON.stringify(fileURLToPath(new URL(`../src/${path}`, import.meta.url)));

/** The code, the map from its lines to the author's, the features of the engine that it needs, and its world. */
export async function bundle(project) {
  const { source, capabilities, exported = [], isDerived = false } = project;
  const author = `import * as author from ${JSON.stringify(source)};`;
  // The SDK mentions every global, so this pass leaves it out.
  const own = await compile(project, `${author} export default author.default;`, {
    external: ['mz-wasm-sink-sdk'],
  });
  const usage = usageOf(own.code, capabilities);
  if (usage.usesFetch && (usage.usesTimers || !capabilities.includes('http'))) {
    // Only from this version on can timers run while a request is in flight.
    const versions = new Map(project.versions).set('http', LATEST);
    project = { ...project, versions, capabilities: [...capabilities, 'http'] };
  }
  const names = JSON.stringify(exported);
  const withOptional = `
    import { checkGuess, optionalExports } from ${sdk('optional.js')};
    const extend = (sink, call) => {
      ${isDerived ? `checkGuess(sink, ${names});` : ''}
      return optionalExports(sink, call, ${names});
    };
    const sink = component(author.default, extend, valueTypes);
  `;
  // The globals must be set before any module of the author or of a library uses them.
  const entry = `
    import '${GLOBALS}';
    ${author}
    import { valueTypes } from 'materialize:sink/changes@${LATEST}';
    import { component } from ${sdk('component.js')};
    ${isDerived || exported.length > 0 ? withOptional : 'const sink = component(author.default, undefined, valueTypes);'}
    ${LOADED}({ ...sink, sink });
  `;
  const { code, map, imports } = await compile(project, entry, {
    plugins: [globals(project, usage)],
    banner: { js: `(async (${IMPORTS}, ${LOADED}) => { 'use strict';` },
    footer: { js: '})' },
  });
  checkCapabilities(project, imports);
  const sourceMap = JSON.parse(map);
  return {
    code: `${withLineTable(withoutProperties(code), sourceMap, project.folder)}//# sourceURL=${OUTPUT}\n`,
    map: sourceMap,
    features: usage.features,
    warnings: localeWarnings(own),
    imports,
    exported,
    wit: worldText({ ...project, exported }, imports),
  };
}

async function compile(project, entry, { plugins = [], ...options }) {
  const { folder } = project;
  const nodeOnly = new NodeOnlyImports(isBuiltin);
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
      // A script is not a module.
      supported: { 'import-meta': false },
      ...options,
      plugins: [...plugins, contract(project), awsXml, nodeOnly.plugin()],
    });
  } catch (error) {
    if (!error.errors) throw error;
    throw new Refusal(nodeOnly.explain(error.errors).map(shown).join('\n'));
  }
  const [map, code] = [`${OUTPUT}.map`, OUTPUT].map(
    (name) => result.outputFiles.find(({ path }) => path.endsWith(name)).text,
  );
  const used = Object.entries(result.metafile.outputs[OUTPUT].inputs).filter(([, input]) => input.bytesInOutput > 0);
  const imports = used.flatMap(([path]) => (path.startsWith(`${HOST}:`) ? [path.slice(HOST.length + 1)] : []));
  return { code, map, imports: imports.sort() };
}

/** Adapts the engine's global objects to the features that it keeps and the imports of the world. */
function globals({ capabilities, folder }, { features, hasEventLoop, usesTimers, usesFetch }) {
  const install = (name) =>
    `import { install as ${name} } from ${sdk(`globals/${name}.js`)}; ${name}();`;
  const lines = [
    `import { keepOnly } from ${sdk('globals/absent.js')};`,
    `keepOnly(${JSON.stringify(usesTimers ? [...features, 'timers'] : features)});`,
  ];
  if (features.includes('random')) lines.push(install('random'));
  if (hasEventLoop) lines.push(`import { enable } from ${sdk('event_loop.js')}; enable();`);
  if (usesTimers) lines.push(install('timers'));
  if (capabilities.includes('log')) lines.push(install('log'));
  if (usesFetch) lines.push(install('http'));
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
 * Takes the contract's interfaces from the engine, in the versions that the world names, and removes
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
        namespace: HOST,
        sideEffects: false,
      }));
      build.onLoad({ filter: /.*/, namespace: HOST }, async ({ path }) => {
        const member = (name) =>
          `export const ${name} = /* @__PURE__ */ (() => ${IMPORTS}[${JSON.stringify(path)}].${name})();`;
        const members = await membersOf(CONTRACT.exec(path)[1]);
        return { contents: ['export {};', ...members.map(member)].join('\n') };
      });
    },
  };
}

/** The AWS SDK parses XML with `DOMParser` in browsers. The engine has none, and can run Node's parser. */
const awsXml = {
  name: 'aws-xml',
  setup(build) {
    build.onLoad({ filter: /@aws-sdk.xml-builder.dist-es.xml-parser\.browser\.js$/ }, async ({ path }) => ({
      contents: await readFile(path.replace('.browser', ''), 'utf8'),
    }));
  },
};

function checkCapabilities({ capabilities }, imports) {
  for (const path of imports) {
    const name = CONTRACT.exec(path)?.[1];
    if (name && name !== 'changes' && !capabilities.includes(name)) {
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
