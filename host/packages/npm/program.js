// Locates the package's program, also from a bundle that contains this file.

import { accessSync, constants, realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { SubscribeError } from './error.js';

const NAME = 'mz-wasm-sink';

export function findProgram() {
  if (process.env.MZ_WASM_SINK_PROGRAM) return process.env.MZ_WASM_SINK_PROGRAM;
  for (const path of candidates()) {
    try {
      accessSync(path, constants.X_OK);
      return path;
    } catch {
      // Try the next one.
    }
  }
  throw new SubscribeError(
    'program',
    `the program is missing; install ${NAME} in a node_modules beside or above your bundle, or set MZ_WASM_SINK_PROGRAM`,
  );
}

/** PATH is not searched, because it may have another version. */
function* candidates() {
  // `new URL(path, import.meta.url)` would make webpack copy the program without its permissions.
  const source = resolved(() => fileURLToPath(import.meta.url));
  if (source) yield join(dirname(source), 'bin', NAME);
  // A CommonJS bundle has no `import.meta.url`, and webpack's is that of the machine that built it.
  for (const file of [source, resolved(() => __filename), resolved(() => process.argv[1])]) {
    // Bundlers rewrite `require.resolve`, so this follows its search.
    for (let path = file; path && path !== dirname(path); path = dirname(path)) {
      yield join(dirname(path), 'node_modules', NAME, 'bin', NAME);
    }
  }
}

/** @param {() => string} path Throws where the module system does not provide it. */
function resolved(path) {
  try {
    return realpathSync(path());
  } catch {
    return null;
  }
}
