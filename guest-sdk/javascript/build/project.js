// Reads the parts of a project from its folder.

import { readFile } from 'node:fs/promises';
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { OPTIONAL } from '../src/optional.js';
import { Refusal } from './refusal.js';
import { CONTRACT, contractFolder, filesIn, guessExports } from './world.js';

/** The interfaces of the contract that a world may import, apart from the one for the rows. */
const CAPABILITIES = ['http', 'log', 'clock', 'random', 'postgres', 'redis'];

/** The versions of the contract that a world may import. It may mix them. */
const CONTRACTS = ['0.1.0', '0.1.1', '0.1.2', '0.1.3'];

const SOURCES = ['src/sink.ts', 'src/sink.js'];

export async function readProject(folder) {
  const manifest = await read(folder, 'package.json', "run this in a sink's project directory");
  const source = SOURCES.find((name) => existsSync(join(folder, name)));
  if (!source) throw new Refusal(`${folder} has neither ${SOURCES.join(' nor ')}`);
  let name;
  try {
    name = JSON.parse(manifest).name;
  } catch (error) {
    throw new Refusal(`package.json: ${error.message}`);
  }
  const world = existsSync(join(folder, 'wit/world.wit'))
    ? readWorld(await worldFile(folder))
    : derivedWorld(await read(folder, source));
  return { folder, name, source: join(folder, source), ...world };
}

/** A world that names 0.1.2 without a copy of that contract gets the SDK's version instead. */
async function worldFile(folder) {
  const text = await read(folder, 'wit/world.wit');
  const files = await filesIn(join(folder, 'wit'), '.');
  if (existsSync(join(folder, 'wit', contractFolder(files, '0.1.2')))) return text;
  return text.replace(/(materialize:sink\/[\w-]+)@0\.1\.2\b/g, `$1@${CONTRACT}`);
}

/** The code may use every capability, and the component imports those that it does use. */
function derivedWorld(source) {
  const versions = new Map(CAPABILITIES.map((name) => [name, CONTRACT]));
  return { world: 'sink', versions, capabilities: CAPABILITIES, exported: guessExports(source), isDerived: true };
}

/** Returns the name of the world, the version of each interface, the capabilities and the optional exports. */
function readWorld(text) {
  const code = text.replace(/\/\/.*$/gm, '');
  const world = /\bworld\s+([\w-]+)/.exec(code)?.[1];
  if (!world) throw new Refusal('wit/world.wit defines no world');
  if (/\binclude\b/.test(code)) {
    throw new Refusal(
      'wit/world.wit includes another world: name each import, so that operators see what the sink asks for',
    );
  }
  const versions = new Map();
  for (const [, name, version] of code.matchAll(/materialize:sink\/([\w-]+)@([\w.+-]+)/g)) {
    versions.set(name, version);
    if (!CONTRACTS.includes(version)) {
      throw new Refusal(
        `wit/world.wit names version ${version} of the contract, but this SDK is for ${CONTRACTS.join(', ')}: change the version, or use the SDK for ${version}`,
      );
    }
  }
  for (const [, name, version] of code.matchAll(/\bexport\s+materialize:sink\/([\w-]+)@([\w.+-]+)/g)) {
    if (version !== CONTRACT) {
      throw new Refusal(
        `wit/world.wit exports ${name}@${version}, but this SDK implements ${CONTRACT}: delete the folder wit, or change the version of every export to ${CONTRACT}`,
      );
    }
  }
  const imports = [...code.matchAll(/\bimport\s+materialize:sink\/([\w-]+)/g)].map(
    ([, name]) => name,
  );
  const capabilities = CAPABILITIES.filter((name) => imports.includes(name));
  return { text, world, versions, capabilities, exported: Object.keys(OPTIONAL).filter((name) => versions.has(name)) };
}

async function read(folder, name, purpose = 'it was just removed') {
  try {
    return await readFile(join(folder, name), 'utf8');
  } catch (error) {
    if (error.code !== 'ENOENT') throw new Refusal(`${name}: ${error.message}`);
    throw new Refusal(`${folder} has no ${name}: ${purpose}`);
  }
}
