// Makes a component from one module.

import { cp, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { tmpdir } from 'node:os';

import { DEFAULT_FEATURES, componentize as build } from '@bytecodealliance/componentize-js';

import { loadingError } from './loading.js';
import { Refusal } from './refusal.js';

export async function componentize({ folder, world }, { code, map, features }, out) {
  const work = await mkdtemp(join(tmpdir(), 'mz-sink-build-'));
  try {
    const sourcePath = join(work, 'sink.js');
    await writeFile(sourcePath, code);
    // The tool does not follow symbolic links.
    const witPath = join(work, 'wit');
    await cp(join(folder, 'wit'), witPath, { recursive: true, dereference: true });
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
