// The program that componentize-js runs in place of Wizer, with Wizer's arguments.

import { readFileSync, writeFileSync } from 'node:fs';
import { WASI } from 'node:wasi';

import { disableOptimizer } from './baseline.js';
import { withoutShellVariables } from './launcher.js';
import { snapshot } from './snapshot.js';

disableOptimizer();

const parameters = process.argv.slice(2);

/** @param {string} name */
const option = (name) => parameters.find((each) => each.startsWith(`${name}=`))?.slice(name.length + 1) ?? '';

const preopens = { [option('--dir')]: option('--dir'), '/': option('--mapdir').slice('/::'.length) };
const wasi = new WASI({ version: 'preview1', env: withoutShellVariables(process.env), preopens });

/** @param {WebAssembly.Module} module */
function instantiate(module) {
  /** @type {Record<string, Record<string, Function>>} */
  const imports = {};
  for (const { module: from, name } of WebAssembly.Module.imports(module)) {
    (imports[from] ??= {})[name] = (/** @type {unknown[]} */ ...values) => {
      if (from !== 'wasi_snapshot_preview1') throw new Error(`the engine called ${from}#${name} while it started`);
      return wasi.wasiImport[name](...values);
    };
  }
  const instance = new WebAssembly.Instance(module, imports);
  // This only shows WASI the memory, because `snapshot` calls the initialisers.
  wasi.initialize({ exports: { memory: instance.exports.memory } });
  return instance;
}

const initializer = parameters[parameters.indexOf('--init-func') + 1];
writeFileSync(option('-o'), snapshot(readFileSync(parameters[parameters.length - 1]), initializer, instantiate));
