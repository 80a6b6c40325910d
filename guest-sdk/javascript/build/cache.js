// Keeps engines in the user's cache, where all projects share them.

import { createHash, randomUUID } from 'node:crypto';
import { mkdir, readFile, readdir, rename, rm, stat, utimes, writeFile } from 'node:fs/promises';
import { homedir } from 'node:os';
import { join } from 'node:path';

/** The least recently used engines beyond this number are removed. */
const MAX_ENGINES = 32;

const DIGEST_LENGTH = 32;

const digest = (/** @type {string | Uint8Array} */ data) => createHash('sha256').update(data).digest();

/**
 * Returns the engine that was built from `inputs`, and calls `build` if there is none.
 *
 * @param {string} inputs
 * @param {() => Promise<Uint8Array>} build
 * @returns {Promise<Buffer>}
 */
export async function cached(inputs, build) {
  const folder = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'mz-wasm-sink/engines');
  const file = join(folder, `${digest(inputs).toString('hex')}.engine`);
  // An entry begins with the digest of its engine, so a damaged one is built again.
  const entry = await readFile(file).catch(() => Buffer.alloc(0));
  const found = entry.subarray(DIGEST_LENGTH);
  if (digest(found).equals(entry.subarray(0, DIGEST_LENGTH))) {
    await utimes(file, new Date(), new Date()).catch(() => {});
    return found;
  }
  const engine = Buffer.from(await build());
  try {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    const partial = join(folder, randomUUID());
    await writeFile(partial, [digest(engine), engine]);
    await rename(partial, file);
    await trim(folder);
  } catch (error) {
    console.error(`warning: the engine was not cached, so set XDG_CACHE_HOME: ${error}`);
  }
  return engine;
}

/** @param {string} folder */
async function trim(folder) {
  const files = (await readdir(folder)).map((name) => join(folder, name));
  // Another build may remove a file meanwhile.
  const usedAt = (/** @type {string} */ file) => stat(file).then(({ mtimeMs }) => mtimeMs, () => 0);
  const used = await Promise.all(files.map(async (file) => ({ file, at: await usedAt(file) })));
  used.sort((a, b) => b.at - a.at);
  for (const { file } of used.slice(MAX_ENGINES)) await rm(file, { force: true });
}
