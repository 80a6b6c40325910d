// Skips the slow part of a build when its inputs have not changed.

import { createHash } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';

/** These decide how a bundle becomes a component. The manifest pins the versions of the tools. */
const TOOLS = ['../package.json', './componentize.js', '../wit/host.wit', '../wit/sink.wit'];

/**
 * @param {{ folder: string }} project
 * @param {{ code: string, features: string[], wit: string }} bundled
 * @param {string} out The component.
 * @returns {Promise<{ isCurrent(): Promise<boolean>, record(): Promise<void> }>}
 */
export async function buildCache({ folder }, { code, features, wit }, out) {
  const file = join(folder, 'node_modules/.cache/mz-sink-build');
  const inputs = createHash('sha256').update(JSON.stringify([code, features, wit]));
  for (const tool of TOOLS) inputs.update(await readFile(new URL(tool, import.meta.url)));
  const fingerprint = async () => inputs.copy().update(await readFile(out)).digest('hex');
  return {
    async isCurrent() {
      try {
        return (await readFile(file, 'utf8')) === (await fingerprint());
      } catch {
        return false;
      }
    },
    async record() {
      await mkdir(dirname(file), { recursive: true });
      await writeFile(file, await fingerprint());
    },
  };
}
