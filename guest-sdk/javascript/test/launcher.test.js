import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

import { buildInNode, withoutShellVariables } from '../build/launcher.js';

test('Wizer takes over only if the launcher fails', async (context) => {
  const folder = await mkdtemp(join(tmpdir(), 'launcher-'));
  context.after(() => rm(folder, { recursive: true }));
  const warn = context.mock.method(console, 'error', () => {});
  const failing = (message) => async (options) => {
    if (options.wizerBin) throw new Error(message);
    return options;
  };
  const options = { worldName: 'sink' };
  await assert.rejects(buildInNode(failing('no such world'), options, folder), /no such world/);
  assert.deepEqual(await buildInNode(failing('Failed to initialize component (wizer)'), options, folder), options);
  assert.equal(warn.mock.callCount(), 1);
});

test('an engine gets only the variables that componentize-js sets', () => {
  const env = { SOURCE_NAME: 'engine.js' };
  const lines = execFileSync('/bin/sh', ['-c', 'exec /usr/bin/env'], { env, encoding: 'utf8' }).trim().split('\n');
  assert.deepEqual(withoutShellVariables(Object.fromEntries(lines.map((line) => line.split('=')))), env);
});
