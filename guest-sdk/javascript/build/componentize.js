// Makes a component from one module.

import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { register } from 'node:module';
import { dirname, join } from 'node:path';
import { tmpdir } from 'node:os';
import { fileURLToPath } from 'node:url';

import { Refusal } from './refusal.js';
import { withGrownSplicerHeap } from './splicer_heap.js';

register('./shim_resolver.js', import.meta.url, { data: import.meta.resolve('@bytecodealliance/jco') });
const { DEFAULT_FEATURES, componentize: build } = await withGrownSplicerHeap(
  () => import('@bytecodealliance/componentize-js'),
);

export async function componentize({ source, features, world, files }) {
  const work = await mkdtemp(join(tmpdir(), 'mz-sink-build-'));
  try {
    const [sourcePath, witPath] = [join(work, 'engine.js'), join(work, 'wit')];
    await writeFile(sourcePath, source);
    for (const [name, text] of Object.entries(files)) {
      await mkdir(dirname(join(witPath, name)), { recursive: true });
      await writeFile(join(witPath, name), text);
    }
    const options = {
      sourcePath,
      witPath,
      worldName: world,
      disableFeatures: DEFAULT_FEATURES.filter((feature) => !features.includes(feature)),
    };
    const { component } = await build({ ...options, wizerBin: await launcher(work) }).catch((error) => {
      // The launcher cannot run on Windows, or in a temporary folder that is mounted with `noexec`.
      if (!error.message?.startsWith('Failed to initialize component')) throw error;
      console.error('warning: Node could not initialise the engine, so Wizer does, which is slower');
      return build(options);
    });
    return component;
  } catch (error) {
    throw new Refusal(`the component cannot be built: ${error.message ?? error}`);
  } finally {
    await rm(work, { recursive: true, force: true });
  }
}

/** Writes a program that runs `preinitialize.js`. componentize-js starts it without a `PATH`. */
async function launcher(folder) {
  const quoted = (word) => `'${word.replaceAll("'", "'\\''")}'`;
  const words = [process.execPath, fileURLToPath(new URL('./preinitialize.js', import.meta.url))];
  const file = join(folder, 'preinitialize');
  await writeFile(file, `#!/bin/sh\nexec ${words.map(quoted).join(' ')} "$@"\n`, { mode: 0o700 });
  return file;
}
