// A MessagePack decoder for untrusted input, with the extensions of the encoders that Redis emitters use.
//
// The common libraries allocate whatever length a packet claims, so a few bytes could exhaust a server's memory. This
// one allocates only for what it has read. It also reads the dialect of msgpack-js, which they do not.

/** The deepest nesting of arrays and maps. Socket.IO's parsers are recursive. */
export const MAX_DEPTH = 100;

/** The most values in a packet. A value of one byte can need a hundred in memory. */
export const MAX_VALUES = 1_000_000;

/** The extension types: notepack.io's for `undefined`, dates and array buffers, and the standard one for dates. */
const [NOTEPACK, TIMESTAMP] = [0, -1];

/** Decodes exactly one value. Binary data shares the memory of `bytes`. Throws if the input is invalid or over a limit. */
export function decodeMessagePack(bytes: Buffer): unknown {
  try {
    return new Decoder(bytes, false).decode();
  } catch (error) {
    try {
      return new Decoder(bytes, true).decode();
    } catch {
      throw error;
    }
  }
}

class Decoder {
  readonly #bytes: Buffer;
  /** Whether to read the dialect of msgpack-js, which gave three codes other meanings before the standard used them. */
  readonly #isLegacy: boolean;
  #position = 0;
  #values = 0;

  constructor(bytes: Buffer, isLegacy: boolean) {
    this.#bytes = bytes;
    this.#isLegacy = isLegacy;
  }

  decode(): unknown {
    const value = this.#value(0);
    if (this.#position < this.#bytes.length) throw new Error("it has bytes after its MessagePack value");
    return value;
  }

  #value(depth: number): unknown {
    if (depth > MAX_DEPTH) throw new Error(`it is nested more than ${String(MAX_DEPTH)} levels deep`);
    if (++this.#values > MAX_VALUES) throw new Error(`it has more than ${String(MAX_VALUES)} values`);
    const code = this.#unsigned(1);
    if (code < 0x80) return code;
    if (code < 0x90) return this.#map(code - 0x80, depth);
    if (code < 0xa0) return this.#array(code - 0x90, depth);
    if (code < 0xc0) return this.#text(code - 0xa0);
    if (code >= 0xe0) return code - 0x100;
    if (this.#isLegacy && code === 0xc4) return undefined;
    if (this.#isLegacy && (code === 0xd8 || code === 0xd9)) return this.#take(this.#unsigned(2 << (code - 0xd8)));
    // Within each family of codes, the size of the number or of the length doubles from one code to the next.
    if (code >= 0xde) return this.#map(this.#unsigned(2 << (code - 0xde)), depth);
    if (code >= 0xdc) return this.#array(this.#unsigned(2 << (code - 0xdc)), depth);
    if (code >= 0xd9) return this.#text(this.#unsigned(1 << (code - 0xd9)));
    if (code >= 0xd4) return this.#fixedExtension(this.#signed(1), this.#take(1 << (code - 0xd4)));
    if (code >= 0xd0) return this.#signed(1 << (code - 0xd0));
    if (code >= 0xcc) return this.#unsigned(1 << (code - 0xcc));
    if (code === 0xcb) return this.#bytes.readDoubleBE(this.#advance(8));
    if (code === 0xca) return this.#bytes.readFloatBE(this.#advance(4));
    if (code >= 0xc7) return this.#extension(this.#unsigned(1 << (code - 0xc7)));
    if (code >= 0xc4) return this.#take(this.#unsigned(1 << (code - 0xc4)));
    if (code >= 0xc2) return code === 0xc3;
    if (code === 0xc0) return null;
    throw new Error("it is not valid MessagePack");
  }

  #array(length: number, depth: number): unknown[] {
    const items = [];
    while (items.length < length) items.push(this.#value(depth + 1));
    return items;
  }

  #map(size: number, depth: number): object {
    const entries: [string, unknown][] = [];
    while (entries.length < size) {
      const key = this.#value(depth + 1);
      if (typeof key === "object" && key !== null && !Buffer.isBuffer(key))
        throw new Error("it has a map key that is an array, a map or a date");
      entries.push([String(key), this.#value(depth + 1)]);
    }
    // Unlike an assignment, this makes `__proto__` an ordinary key.
    return Object.fromEntries(entries);
  }

  #fixedExtension(type: number, data: Buffer): Date | undefined {
    if (type === NOTEPACK && data.length === 1) return undefined;
    if (type === NOTEPACK && data.length === 8) return new Date(Number(data.readBigInt64BE()));
    return decodeTimestamp(type, data);
  }

  #extension(length: number): Buffer | Date {
    const [type, data] = [this.#signed(1), this.#take(length)];
    return type === NOTEPACK ? data : decodeTimestamp(type, data);
  }

  #text(length: number): string {
    return this.#bytes.toString("utf8", this.#advance(length), this.#position);
  }

  #take(length: number): Buffer {
    return this.#bytes.subarray(this.#advance(length), this.#position);
  }

  #unsigned(size: number): number {
    const start = this.#advance(size);
    return size === 8 ? Number(this.#bytes.readBigUInt64BE(start)) : this.#bytes.readUIntBE(start, size);
  }

  #signed(size: number): number {
    const start = this.#advance(size);
    return size === 8 ? Number(this.#bytes.readBigInt64BE(start)) : this.#bytes.readIntBE(start, size);
  }

  /** Consumes this many bytes, and returns the position of the first. */
  #advance(length: number): number {
    if (length > this.#bytes.length - this.#position) throw new Error("it ends within a MessagePack value");
    this.#position += length;
    return this.#position - length;
  }
}

function decodeTimestamp(type: number, data: Buffer): Date {
  const toDate = (seconds: number | bigint, nanoseconds: number): Date =>
    new Date(Number(seconds) * 1000 + Math.floor(nanoseconds / 1e6));
  if (type === TIMESTAMP && data.length === 4) return toDate(data.readUInt32BE(), 0);
  if (type === TIMESTAMP && data.length === 8)
    return toDate(BigInt.asUintN(34, data.readBigUInt64BE()), data.readUInt32BE() >>> 2);
  if (type === TIMESTAMP && data.length === 12) return toDate(data.readBigInt64BE(4), data.readUInt32BE());
  throw new Error(`it has an unknown MessagePack extension of type ${String(type)}`);
}
