// Makes a component from one module.

import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { register } from 'node:module';
import { dirname, join } from 'node:path';
import { tmpdir } from 'node:os';

import { buildInNode } from './launcher.js';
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
    return (await buildInNode(build, options, work)).component;
  } catch (error) {
    throw new Refusal(`the component cannot be built: ${error.message ?? error}`);
  } finally {
    await rm(work, { recursive: true, force: true });
  }
}
