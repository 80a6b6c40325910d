// Checks the types of a TypeScript project with the project's own compiler.

import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';

import { Refusal } from './refusal.js';

export function checkTypes({ folder, source }) {
  if (!source.endsWith('.ts')) return;
  if (!existsSync(join(folder, 'tsconfig.json'))) {
    throw new Refusal(`${folder} has no tsconfig.json: it configures the type check`);
  }
  let compiler;
  try {
    const manifest = createRequire(join(folder, 'package.json')).resolve('typescript/package.json');
    compiler = join(dirname(manifest), 'bin/tsc');
  } catch {
    throw new Refusal('TypeScript is missing: run `npm install --save-dev typescript`');
  }
  const checked = spawnSync(process.execPath, [compiler, '--noEmit', '--pretty', 'false'], {
    cwd: folder,
    encoding: 'utf8',
  });
  if (checked.status !== 0) throw new Refusal(`the type check failed:\n${checked.stdout.trim()}`);
}
