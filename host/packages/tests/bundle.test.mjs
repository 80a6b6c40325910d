// Tests that a bundled application finds the program. `package.test.mjs` runs this.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { test } from 'node:test';

const esbuild = createRequire(new URL('../../../guest-sdk/javascript/', import.meta.url))('esbuild');

const contents = `import { subscribe } from 'mz-wasm-sink';
  const batches = subscribe('orders');
  batches.next().then(({ value }) => console.log(value.changes[0].row.item)).finally(() => batches.return());`;

function run(file) {
  const env = { MATERIALIZE_URL: process.env.MATERIALIZE_URL };
  return spawnSync(process.execPath, [file], { env, cwd: '/', encoding: 'utf8' });
}

for (const [format, name] of [['cjs', 'app.cjs'], ['esm', 'app.mjs']]) {
  test(`a bundle in the format ${format} finds the program, or names the variable`, async (t) => {
    const outfile = `${process.cwd()}/dist/${name}`;
    await esbuild.build({ stdin: { contents, resolveDir: process.cwd() }, bundle: true, platform: 'node', format, outfile });
    assert.equal(run(outfile).stdout, 'tea\n');

    const elsewhere = mkdtempSync(`${tmpdir()}/bundle-`);
    t.after(() => rmSync(elsewhere, { recursive: true }));
    copyFileSync(outfile, `${elsewhere}/${name}`);
    assert.match(run(`${elsewhere}/${name}`).stderr, /^SubscribeError: cannot start .* set MZ_WASM_SINK_PROGRAM$/m);
  });
}
