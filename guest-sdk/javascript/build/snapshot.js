// Runs a module's initialiser, and makes a module that starts in the resulting state.
//
// Wizer does the same, but first optimises all 10 MB of the engine. V8 compiles only the functions
// that run. Like Wizer, this captures the memory and the globals, but not the tables.

import { HEADER_LENGTH, Reader, leb128, sectionsOf, sized, vector } from './binary.js';

const [MEMORY, GLOBAL, EXPORT, START, DATA, DATA_COUNT] = [5, 6, 7, 8, 11, 12];
const [I32_CONST, I64_CONST, END] = [0x41, 0x42, 0x0b];
const EXPORTED_GLOBAL = 3;
const PAGE_SIZE = 1 << 16;

/** Runtimes limit the number of data segments. */
const MAX_SEGMENTS = 10_000;

/**
 * @param {Buffer} module A module that defines one memory and all of its globals.
 * @param {string} initializer The export that runs after `_initialize`. The result has neither.
 * @param {(module: WebAssembly.Module) => WebAssembly.Instance} instantiate
 * @returns {Buffer}
 */
export function snapshot(module, initializer, instantiate) {
  const sections = sectionsOf(module);
  const contentOf = (/** @type {number} */ id) => {
    const section = sections.find((each) => each.id === id);
    if (!section) throw new Error(`the module has no section ${id}`);
    return new Reader(section.content);
  };
  const withSections = (/** @type {Record<number, Buffer | null>} */ replaced) => {
    const written = sections.flatMap(({ id, content }) => {
      const current = id in replaced ? replaced[id] : content;
      return current ? [Buffer.from([id]), sized(current)] : [];
    });
    return Buffer.concat([module.subarray(0, HEADER_LENGTH), ...written]);
  };

  const globals = readVector(contentOf(GLOBAL), readGlobal);
  const exports = readVector(contentOf(EXPORT), readExport);
  const probes = globals.map((_, index) =>
    Buffer.concat([sized(Buffer.from(`snapshot:${index}`)), Buffer.from([EXPORTED_GLOBAL, ...leb128(index)])]),
  );
  const instrumented = withSections({ [EXPORT]: vector([...exports.map(({ bytes }) => bytes), ...probes]) });
  const state = /** @type {Record<string, any>} */ (instantiate(new WebAssembly.Module(instrumented)).exports);
  state._initialize?.();
  state[initializer]();

  const memory = Buffer.from(state.memory.buffer);
  const segments = dataSegments(memory);
  const valued = globals.map((start, index) => [...start, ...leb128(state[`snapshot:${index}`].value), END]);
  const kept = exports.filter(({ name }) => name !== initializer && name !== '_initialize');
  return withSections({
    [MEMORY]: memorySection(contentOf(MEMORY), memory.length / PAGE_SIZE),
    [GLOBAL]: vector(valued.map((bytes) => Buffer.from(bytes))),
    [EXPORT]: vector(kept.map(({ bytes }) => bytes)),
    [START]: null,
    [DATA_COUNT]: Buffer.from(leb128(segments.length)),
    [DATA]: vector(segments),
  });
}

/** @type {<T>(reader: Reader, read: (reader: Reader) => T) => T[]} */
const readVector = (reader, read) => Array.from({ length: reader.number() }, () => read(reader));

/**
 * Returns the type, the mutability and the instruction, which precede the value.
 *
 * @param {Reader} reader
 */
function readGlobal(reader) {
  const start = [reader.number(), reader.number(), reader.number()];
  reader.number();
  const isInteger = [I32_CONST, I64_CONST].includes(start[2]) && reader.number() === END;
  if (!isInteger) throw new Error('a global is not an integer');
  return start;
}

/** @param {Reader} reader */
function readExport(reader) {
  const [start, name] = [reader.at, String(reader.sized())];
  // The kind and the index.
  reader.number();
  reader.number();
  return { name, bytes: reader.bytes.subarray(start, reader.at) };
}

/**
 * @param {Reader} reader
 * @param {number} pages The new minimum size.
 */
function memorySection(reader, pages) {
  const [count, flags] = [reader.number(), reader.number()];
  if (count !== 1) throw new Error('the module does not have exactly one memory');
  reader.number();
  return Buffer.from([count, flags, ...leb128(pages), ...reader.bytes.subarray(reader.at)]);
}

/**
 * Active segments that leave out the longer runs of zeros.
 *
 * @param {Buffer} memory
 * @param {number} minGap The fewest zero words between two segments.
 * @returns {Buffer[]}
 */
function dataSegments(memory, minGap = 4) {
  const words = new Uint32Array(memory.buffer);
  /** @type {[number, number][]} */
  const ranges = [];
  for (let at = 0; at < words.length; at++) {
    if (words[at] === 0) continue;
    const last = ranges.at(-1);
    if (last && at - last[1] < minGap) last[1] = at + 1;
    else ranges.push([at, at + 1]);
  }
  if (ranges.length > MAX_SEGMENTS) return dataSegments(memory, 2 * minGap);
  return ranges.map(([start, end]) =>
    Buffer.concat([Buffer.from([0, I32_CONST, ...leb128(4 * start), END]), sized(memory.subarray(4 * start, 4 * end))]),
  );
}
