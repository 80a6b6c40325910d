import assert from 'node:assert/strict';
import { test } from 'node:test';

import { leb128, sized, vector } from '../build/binary.js';
import { snapshot } from '../build/snapshot.js';

const bytes = (...values) => Buffer.from(values.flat());
const section = (id, ...items) => Buffer.concat([bytes(id), sized(vector(items))]);
const exported = (name, kind, index) => Buffer.concat([sized(Buffer.from(name)), bytes(kind, index)]);

/** Its function `init` grows the memory, negates a global and calls the host. */
const MODULE = Buffer.concat([
  Buffer.from('\0asm\x01\0\0\0'),
  section(1, bytes(0x60, 0, 0), bytes(0x60, 0, 1, 0x7f)),
  section(2, Buffer.concat([sized(Buffer.from('host')), exported('fill', 0, 0)])),
  section(3, bytes(0), bytes(1)),
  section(5, bytes(0, 1)),
  section(6, bytes(0x7f, 1, 0x41, leb128(70_000), 0x0b)),
  section(7, exported('memory', 2, 0), exported('init', 0, 1), exported('global', 0, 2)),
  section(
    10,
    sized(bytes(0, 0x41, 15, 0x40, 0, 0x1a, 0x41, 0, 0x23, 0, 0x6b, 0x24, 0, 0x10, 0, 0x0b)),
    sized(bytes(0, 0x23, 0, 0x0b)),
  ),
  section(11, bytes(0, 0x41, 1, 0x0b, 2, 7, 8)),
]);

test('a snapshot starts with the memory and the globals that its initialiser left', () => {
  let memory;
  const fill = () => {
    const contents = new Uint8Array(memory.buffer);
    contents[1] = 0;
    // These bytes are too many and too far apart for a segment each.
    for (let at = 100; at < contents.length; at += 40) contents[at] = at | 1;
    contents[contents.length - 1] = 9;
  };
  const instantiate = (module) => {
    const instance = new WebAssembly.Instance(module, { host: { fill } });
    memory ??= instance.exports.memory;
    return instance;
  };
  const { exports } = instantiate(new WebAssembly.Module(snapshot(MODULE, 'init', instantiate)));
  assert.deepEqual(Object.keys(exports), ['memory', 'global']);
  assert.equal(exports.global(), -70_000);
  assert.equal(memory.buffer.byteLength, 16 << 16);
  assert.ok(Buffer.from(exports.memory.buffer).equals(Buffer.from(memory.buffer)));
});
