// Tracking of WebSocket frame boundaries (RFC 6455, section 5.2) in the bytes that a server sends to a client.
//
// The entry process passes those bytes on unchanged, but can insert a close frame of its own only between two frames.

const END_OF_RESPONSE = Buffer.from("\r\n\r\n");
const FINAL_BIT = 0x80;
const OPCODE_MASK = 0x0f;
const CLOSE_OPCODE = 0x8;

/** By the value of its second byte, the size of a header that has an extended length. A server's frames have no mask. */
const HEADER_BYTES: Record<number, number | undefined> = { 126: 4, 127: 10 };
const SHORT_HEADER_BYTES = 2;

/** A close frame with the code 4010, after which the Colyseus SDK reconnects. */
export const RECONNECT_FRAME = Buffer.of(FINAL_BIT | CLOSE_OPCODE, 2, 4010 >> 8, 4010 & 0xff);

export class FrameTracker {
  /** Whether the server has begun to send a close frame. */
  hasClosed = false;
  #hasMessage = false;
  /** How much of `END_OF_RESPONSE` has been seen. */
  #matched = 0;
  /** How much of the current header has been seen. */
  #headerRead = 0;
  #headerSize = SHORT_HEADER_BYTES;
  /** The payload bytes that are still to come. */
  #remaining = 0;

  /** Whether a frame has just ended. The first message must have passed too: the SDK needs it in order to reconnect. */
  get canInsert(): boolean {
    return this.#hasMessage && this.#headerRead === 0 && this.#remaining === 0;
  }

  /** Reads from `offset` on, no further than to the end of a frame. Returns the new offset. */
  advance(chunk: Buffer, offset: number): number {
    if (this.#headerRead === 0 && this.#remaining > 0) {
      const skipped = Math.min(this.#remaining, chunk.length - offset);
      this.#remaining -= skipped;
      return offset + skipped;
    }
    const byte = chunk[offset] as number;
    if (this.#matched < END_OF_RESPONSE.length)
      this.#matched = byte === END_OF_RESPONSE[this.#matched] ? this.#matched + 1 : 0;
    else this.#readHeader(byte);
    return offset + 1;
  }

  #readHeader(byte: number): void {
    if (this.#headerRead === 0) {
      const opcode = byte & OPCODE_MASK;
      this.hasClosed ||= opcode === CLOSE_OPCODE;
      this.#hasMessage ||= opcode < CLOSE_OPCODE && byte >= FINAL_BIT;
    } else if (this.#headerRead === 1) {
      this.#headerSize = HEADER_BYTES[byte] ?? SHORT_HEADER_BYTES;
      this.#remaining = this.#headerSize === SHORT_HEADER_BYTES ? byte : 0;
    } else {
      this.#remaining = this.#remaining * 256 + byte;
    }
    if (++this.#headerRead === this.#headerSize) this.#headerRead = 0;
  }
}
