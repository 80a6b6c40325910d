// Reads and writes the outline of a WebAssembly module or component.

/** The magic bytes and the version. */
export const HEADER_LENGTH = 8;

export class Reader {
  /** @param {Buffer} bytes */
  constructor(bytes) {
    this.bytes = bytes;
    this.at = 0;
  }

  /** An unsigned LEB128 number. */
  number() {
    let value = 0;
    for (let shift = 0, byte = 0x80; byte & 0x80; shift += 7) {
      byte = this.bytes[this.at++];
      value += (byte & 0x7f) * 2 ** shift;
    }
    return value;
  }

  /** Bytes that follow their length. */
  sized() {
    const length = this.number();
    return this.bytes.subarray(this.at, (this.at += length));
  }
}

/**
 * @param {Buffer} binary
 * @returns {{ id: number, content: Buffer }[]}
 */
export function sectionsOf(binary) {
  const reader = new Reader(binary.subarray(HEADER_LENGTH));
  const sections = [];
  while (reader.at < reader.bytes.length) sections.push({ id: reader.number(), content: reader.sized() });
  return sections;
}

/**
 * Signed LEB128. That of a length or an index is also its unsigned encoding.
 *
 * @param {number | bigint} number
 * @returns {number[]}
 */
export function leb128(number) {
  const [low, rest] = [Number(BigInt(number) & 0x7fn), BigInt(number) >> 7n];
  return rest === (low & 0x40 ? -1n : 0n) ? [low] : [low | 0x80, ...leb128(rest)];
}

/** @type {(bytes: Uint8Array) => Buffer} */
export const sized = (bytes) => Buffer.concat([Buffer.from(leb128(bytes.length)), bytes]);

/** @type {(items: Uint8Array[]) => Buffer} */
export const vector = (items) => Buffer.concat([Buffer.from(leb128(items.length)), ...items]);
