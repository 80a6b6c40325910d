// Makes a component from one module.

import { existsSync } from 'node:fs';
import { cp, mkdir, mkdtemp, readFile, readdir, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { tmpdir } from 'node:os';

import { DEFAULT_FEATURES, componentize as build } from '@bytecodealliance/componentize-js';

import { loadingError } from './loading.js';
import { Refusal } from './refusal.js';
import { CONTRACT } from './world.js';

export async function componentize({ folder, world, isDerived }, { code, map, features, wit }, out) {
  const work = await mkdtemp(join(tmpdir(), 'mz-sink-build-'));
  try {
    const sourcePath = join(work, 'sink.js');
    await writeFile(sourcePath, code);
    // The tool does not follow symbolic links.
    const witPath = join(work, 'wit');
    const options = { recursive: true, dereference: true };
    await (isDerived ? mkdir(witPath) : cp(join(folder, 'wit'), witPath, options));
    await writeFile(join(witPath, 'world.wit'), wit);
    await cp(new URL('../wit', import.meta.url), await contractFolder(join(witPath, 'deps')), options);
    const { component } = await build({
      sourcePath,
      witPath,
      worldName: world,
      disableFeatures: DEFAULT_FEATURES.filter((feature) => !features.includes(feature)),
    });
    // An interrupted build must not leave an incomplete component.
    await writeFile(`${out}.partial`, component);
    await rename(`${out}.partial`, out);
  } catch (error) {
    const message = String(error.message ?? error);
    throw new Refusal(
      loadingError(message, map, folder) ?? `the component cannot be built: ${message}`,
    );
  } finally {
    await rm(work, { recursive: true, force: true });
  }
}

/** Where the SDK's version of the contract belongs: a package may be defined only once. */
async function contractFolder(deps) {
  for (const name of existsSync(deps) ? await readdir(deps) : []) {
    const text = await readFile(join(deps, name, 'host.wit'), 'utf8').catch(() => '');
    if (text.includes(`package materialize:sink@${CONTRACT};`)) return join(deps, name);
  }
  return join(deps, `materialize-sink-${CONTRACT}`);
}
