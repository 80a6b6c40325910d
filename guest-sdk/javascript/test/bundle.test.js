import assert from 'node:assert/strict';
import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

import { bundle } from '../build/bundle.js';
import { readProject } from '../build/project.js';
import { framesOf } from '../src/traceback.js';

/** If `capabilities` is null, the project is read from its files. */
async function bundled(files, capabilities = []) {
  const folder = await mkdtemp(join(tmpdir(), 'mz-sink-test-'));
  try {
    await mkdir(join(folder, 'node_modules'));
    const sdk = fileURLToPath(new URL('..', import.meta.url));
    await symlink(sdk, join(folder, 'node_modules/mz-wasm-sink-sdk'));
    for (const [name, text] of Object.entries(files)) {
      await mkdir(dirname(join(folder, name)), { recursive: true });
      await writeFile(join(folder, name), text);
    }
    if (!capabilities) return await bundle(await readProject(folder));
    const source = join(folder, 'sink.js');
    return await bundle({ folder, source, capabilities, versions: new Map() });
  } finally {
    await rm(folder, { recursive: true });
  }
}

test('a component keeps only the parts of WASI that its code mentions', async () => {
  for (const [code, capabilities, expected] of [
    ['sdk.http.send({}) /* setTimeout */', ['http'], []],
    ['fetch(url)', ['http'], ['clocks']],
    ['fetch(url)', [], ['clocks']],
    ['fetch(url, { signal: AbortSignal.timeout(1) })', ['http'], ['clocks']],
    ['globalThis["setTimeout"](f)', [], ['clocks']],
    ['new Date()', [], ['clocks']],
    ['Math.random()', [], ['random']],
    ['crypto.randomUUID()', [], ['random']],
    ['console.log(1)', [], ['stdio']],
    ['console.log(1)', ['log'], []],
  ]) {
    const sink = `import * as sdk from 'mz-wasm-sink-sdk'; export default () => ${code};`;
    const { features } = await bundled({ 'sink.js': sink }, capabilities);
    assert.deepEqual(features, expected, code);
  }
});

test('what needs Node is reported by the name of the package that the author chose', async () => {
  const built = bundled({
    'sink.js': `import 'client'; import '@scope/addon'; import 'wrapper'; export default {};`,
    'node_modules/client/index.js': `require('net'); require('transport/lib.js');`,
    'node_modules/transport/lib.js': `require('node:fs'); require('node:net');`,
    'node_modules/@scope/addon/index.js': `require('./addon.node');`,
    'node_modules/@scope/addon/addon.node': '',
    'node_modules/wrapper/index.js': `require('bindings');`,
    'node_modules/bindings/index.js': `require('path');`,
  });
  await assert.rejects(built, ({ message }) => {
    assert.deepEqual(
      message.split('\n').map((line) => line.split(', but a sink runs without Node')[0]),
      [
        'the package @scope/addon needs a native addon',
        'the package client needs node:fs, node:net',
        'the package wrapper needs a native addon',
      ],
    );
    return true;
  });
});

test('an import of Node in the sink itself is reported with its place', async () => {
  await assert.rejects(bundled({ 'sink.js': `\nimport 'node:net'; export default {};` }), {
    message: /^sink.js:2:8: the code needs node:net, but a sink runs without Node/,
  });
});

test('a package that can do without Node is accepted', async () => {
  const { code } = await bundled({
    'sink.js': `export { default } from 'portable';`,
    'node_modules/portable/package.json': '{"browser": {"fs": false}}',
    'node_modules/portable/index.js': `require('fs'); try { require('os'); } catch {} exports.found = 1;`,
  });
  assert.match(code, /exports\.found = 1/);
});

/** The imports and exports of the world that the build uses. */
async function worldOf(code, world) {
  const files = { 'package.json': '{}', 'src/sink.js': code, ...(world && { 'wit/world.wit': world }) };
  const { wit } = await bundled(files, null);
  return Array.from(wit.matchAll(/(\w+) materialize:sink\/(.*?);/g), ([, how, name]) => `${how} ${name}`).sort();
}

test('without a world file, the component has the interfaces that the code uses', async () => {
  const keyed = `import { defineSink } from 'mz-wasm-sink-sdk';
    export default defineSink({ name: 'a', put: () => fetch(''), delete() {}, clear() {} });`;
  assert.deepEqual(await worldOf(keyed), [
    'export retirement@0.1.3',
    'export sink@0.1.3',
    'import changes@0.1.3',
    'import http@0.1.3',
    'import log@0.1.3',
  ]);
  const full = `import { redis } from 'mz-wasm-sink-sdk'; export default { write: () => redis.command() };`;
  assert.deepEqual(await worldOf(full), ['export sink@0.1.3', 'import changes@0.1.3', 'import log@0.1.3', 'import redis@0.1.3']);
});

test('a world file is kept, except for the http that fetch needs', async () => {
  const world = (imports) => `world w { ${imports} export materialize:sink/sink@0.1.3; }`;
  const old = 'import materialize:sink/http@0.1.0;';
  for (const [code, imports, expected] of [
    ['fetch()', old, 'import http@0.1.0'],
    ['fetch()', old.replace('0.1.0', '0.1.2'), 'import http@0.1.3'],
    ['fetch()', '', 'import http@0.1.3'],
    ['setTimeout(fetch)', old, 'import http@0.1.3'],
  ]) {
    const found = await worldOf(`export default () => ${code};`, world(imports));
    assert.deepEqual(found, ['export sink@0.1.3', expected]);
  }
  const logs = `import { log } from 'mz-wasm-sink-sdk'; export default () => log.info();`;
  await assert.rejects(worldOf(logs, world('')), /add `import materialize:sink\/log@0.1.0;`/);
  await assert.rejects(worldOf(logs, world(old.replace('0.1.0', '9.9.9'))), /version 9.9.9/);
  await assert.rejects(worldOf(logs, world('').replace('0.1.3', '0.1.1')), /sink@0.1.1.*every export to 0.1.3/);
});

test('a frame of the bundle is shown with its line in the source', async () => {
  const { code } = await bundled({ 'sink.js': '// One.\n\nexport default function encode() {\n\n  return marker();\n}' });
  const line = code.split('\n').findIndex((text) => text.includes('marker()')) + 1;
  (0, eval)(code);
  assert.deepEqual(framesOf(`encode@sink.js:${line}:10\nother@initializer.js:1:1`), ['encode (sink.js:5)']);
});

test('each use of Intl is reported with its place, and a package only once', async () => {
  const { warnings } = await bundled({
    'node_modules/dates/index.js': 'export default () => [Intl.DateTimeFormat(), Intl.Locale];',
    'sink.js': `import dates from 'dates'; // Intl
      export default (at, price) => [dates(), at.toLocaleDateString('en-US', { timeZone: 'America/Chicago' }),
        price?.['toLocaleString']('en-US'), new Intl.NumberFormat(), at.toISOString(),
        (key, data) => crypto.subtle.sign('RSASSA-PKCS1-v1_5', key, data)];`,
  });
  const expected = [
    /^the package dates uses Intl/,
    /^sink.js:2:\d+: toLocaleDateString .* moment-timezone/,
    /^sink.js:3:\d+: toLocaleString .* currency.js/,
    /^sink.js:3:\d+: Intl does not exist/,
    /^sink.js:4:\d+: RSASSA-PKCS1-v1_5 crashes/,
  ];
  assert.equal(warnings.length, expected.length, warnings.join('\n'));
  expected.forEach((pattern, index) => assert.match(warnings[index], pattern));
});

test('a name that an interface of the contract lacks is reported with its place', async () => {
  const sink = (name) => `import { ${name} } from 'materialize:sink/http@0.1.3'; export default ${name};`;
  await bundled({ 'sink.js': sink('startText') }, ['http']);
  await assert.rejects(bundled({ 'sink.js': sink('nope') }, ['http']), { message: /^sink.js:1:.*"nope"/ });
});
