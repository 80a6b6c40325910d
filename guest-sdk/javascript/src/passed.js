// What the sink passes to the host.
//
// componentize-js copies it into the component's memory first. It never frees these copies, so a
// snapshot would have to fit into memory. And it encodes a text character by character, which takes
// half a second for each MiB. Its code has global variables of its own, which can be replaced. If they
// have other names in another version, nothing is replaced.

const NAMES = ['$realloc', '$dealloc', '_utf8AllocateAndEncode'];

const REPLACE = `
  $realloc = noting($realloc);
  _utf8AllocateAndEncode = encoded;
  return $dealloc;
`;

const encoder = new TextEncoder();

/** Position, size and alignment of each copy that may still be there. */
let copies = [];
let dealloc;

/** `object` is an object of componentize-js. In a test, it is not, and nothing happens. */
export function adapt(object) {
  const evaluate = object.constructor.constructor;
  const areThere = NAMES.map((name) => `typeof ${name} === 'function'`).join(' && ');
  if (dealloc || !evaluate(`return ${areThere}`)()) return;
  dealloc = evaluate('noting', 'encoded', REPLACE)(noting, encoded);
}

/** Frees what calls of the host got that have returned. */
export function free() {
  for (const [position, size, alignment] of copies) dealloc(position, size, alignment);
  copies = [];
}

/** The last call of the sink has returned its result, which is not ours to free. */
export function forget() {
  copies = [];
}

const noting = (realloc) => (old, oldSize, alignment, size) => {
  const position = realloc(old, oldSize, alignment, size);
  if (size > 0) copies.push([position, size, alignment]);
  return position;
};

function encoded(text, realloc, memory) {
  if (typeof text !== 'string') throw new TypeError(`expected a string, not a ${typeof text}`);
  const bytes = encoder.encode(text);
  if (bytes.length === 0) return { ptr: 1, len: 0 };
  const ptr = realloc(0, 0, 1, bytes.length);
  new Uint8Array(memory.buffer, ptr, bytes.length).set(bytes);
  return { ptr, len: bytes.length };
}
