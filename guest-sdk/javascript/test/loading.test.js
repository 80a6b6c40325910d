import assert from 'node:assert/strict';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';

import { bundle } from '../build/bundle.js';
import { loadingError } from '../build/loading.js';

test('what a sink throws while it is loaded is told with its place in the source', async () => {
  const folder = await mkdtemp(join(tmpdir(), 'mz-sink-test-'));
  try {
    await mkdir(join(folder, 'src'));
    const source = join(folder, 'src/sink.js');
    await writeFile(source, '// A comment.\n\nexport default undefined.length;\n');
    const { code, map } = await bundle({ folder, source, capabilities: [], versions: new Map() });
    const line = code.split('\n').findIndex((text) => text.includes('.length;')) + 1;
    const message = `TypeError: (void 0) is undefined\n@sink.js:${line}:1\n`;
    assert.equal(
      loadingError(message, map, folder),
      'src/sink.js:3: the sink threw while it was loading: TypeError: (void 0) is undefined',
    );
  } finally {
    await rm(folder, { recursive: true });
  }
});

test('classes of characters are written out, because the engine does not know them', async () => {
  const folder = await mkdtemp(join(tmpdir(), 'mz-sink-test-'));
  try {
    const source = join(folder, 'sink.js');
    await writeFile(source, 'export default [/^[\\p{L}"\\\\]+$/u, /^\\P{Nd}$/iu, /\\/p{/];\n');
    const { code } = await bundle({ folder, source, capabilities: [], versions: new Map() });
    assert.doesNotMatch(code, /\\\\p\{/i);
    const [letters, noDigit, other] = runInNewContext(/sink_default = (.*);/.exec(code)[1]);
    assert.equal(String(other), '/\\/p{/');
    assert.deepEqual(
      ['é"\\', 'é1'].map((text) => letters.test(text)),
      [true, false],
    );
    assert.deepEqual(
      ['é', '1'].map((text) => noDigit.test(text)),
      [true, false],
    );
  } finally {
    await rm(folder, { recursive: true });
  }
});
