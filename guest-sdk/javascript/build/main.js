#!/usr/bin/env node
// Makes a component of the project in a folder: `mz-sink-build [--out FILE] [FOLDER]`.

import { readFile, rename, writeFile } from 'node:fs/promises';
import { parseArgs } from 'node:util';
import { resolve } from 'node:path';

import { DEFINED_EXPORTS } from '../src/optional.js';
import { Refusal } from './refusal.js';
import { readProject } from './project.js';
import { checkTypes } from './types.js';
import { bundle } from './bundle.js';
import { attach, engineFor } from './engine.js';
import { checkLoading } from './loading.js';

const USAGE = 'usage: mz-sink-build [--out FILE] [FOLDER]';

async function main() {
  const options = { out: { type: 'string', short: 'o' }, help: { type: 'boolean', short: 'h' } };
  let parsed;
  try {
    parsed = parseArgs({ options, allowPositionals: true });
  } catch (error) {
    throw new Refusal(`${error.message}\n${USAGE}`);
  }
  if (parsed.values.help) return console.log(USAGE);
  const project = await readProject(resolve(parsed.positionals[0] ?? '.'));
  const out = resolve(parsed.values.out ?? `${project.name}.wasm`);
  await checkTypes(project);
  const bundled = await bundle(project);
  for (const warning of bundled.warnings) console.error(`warning: ${warning}`);
  try {
    await write(project, bundled, out);
  } catch (error) {
    const defined = error.message.split(DEFINED_EXPORTS)[1];
    if (defined === undefined) throw error;
    const exported = defined.split(']')[0].match(/[\w-]+/g) ?? [];
    await write(project, await bundle({ ...project, exported }), out);
  }
}

async function write(project, bundled, out) {
  const engine = await engineFor(project, bundled);
  const component = attach(engine, bundled.code);
  if (await readFile(out).then((built) => built.equals(component), () => false)) return;
  await checkLoading(engine, bundled, project.folder);
  // An interrupted build must not leave an incomplete component.
  const partial = `${out}.${process.pid}.partial`;
  await writeFile(partial, component);
  await rename(partial, out);
}

try {
  await main();
} catch (error) {
  // A `Refusal` says what to do. Any other error is a bug in this program or in its tools.
  console.error(error instanceof Refusal ? `error: ${error.message}` : error);
  process.exitCode = 1;
}
