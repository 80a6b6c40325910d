// Makes a component from one module.

import { cp, mkdir, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { register } from 'node:module';
import { join } from 'node:path';
import { tmpdir } from 'node:os';

import { loadingError } from './loading.js';
import { contractFolder } from './project.js';
import { Refusal } from './refusal.js';
import { CONTRACT } from './world.js';

register('./shim_resolver.js', import.meta.url, { data: import.meta.resolve('@bytecodealliance/jco') });
const { DEFAULT_FEATURES, componentize: build } = await import('@bytecodealliance/componentize-js');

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
    await cp(new URL('../wit', import.meta.url), await contractFolder(join(witPath, 'deps'), CONTRACT), options);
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
