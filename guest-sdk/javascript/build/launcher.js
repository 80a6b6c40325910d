// Makes componentize-js run `preinitialize.js` in place of Wizer.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Calls `build` with a launcher in `folder`, and again with Wizer if the launcher fails.
 *
 * @template T
 * @param {(options: object) => Promise<T>} build
 * @param {object} options
 * @param {string} folder
 * @returns {Promise<T>}
 */
export async function buildInNode(build, options, folder) {
  return build({ ...options, wizerBin: await launcher(folder) }).catch((error) => {
    // The launcher cannot run on Windows, or in a temporary folder that is mounted with `noexec`.
    if (!error.message?.startsWith('Failed to initialize component')) throw error;
    console.error('warning: Node could not initialise the engine, so Wizer does, which is slower');
    return build(options);
  });
}

/**
 * Removes what the launcher's shell has added. An engine keeps its environment in its memory, and would
 * take one project's path into the components of all others.
 *
 * @param {Record<string, string | undefined>} environment
 */
export function withoutShellVariables(environment) {
  return Object.fromEntries(Object.entries(environment).filter(([name]) => !/^(PWD|OLDPWD|SHLVL|_)$/.test(name)));
}

/**
 * Writes a program that runs `preinitialize.js`. componentize-js starts it without a `PATH`.
 *
 * @param {string} folder
 */
async function launcher(folder) {
  const quoted = (/** @type {string} */ word) => `'${word.replaceAll("'", "'\\''")}'`;
  const words = [process.execPath, fileURLToPath(new URL('./preinitialize.js', import.meta.url))];
  const file = join(folder, 'preinitialize');
  await writeFile(file, `#!/bin/sh\nexec ${words.map(quoted).join(' ')} "$@"\n`, { mode: 0o700 });
  return file;
}
