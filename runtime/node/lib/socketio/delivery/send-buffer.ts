// Buffers messages to other servers until this server has joined them.
import { createError } from "../../errors.js";

/** The buffer's capacity. A single message may exceed it. */
const MAX_BYTES = 16 * 1024 * 1024;

export class SendBuffer {
  readonly #messages: Buffer[] = [];
  #bytes = 0;
  #wasUsed = false;

  /** Whether it has ever held a message. */
  get wasUsed(): boolean {
    return this.#wasUsed;
  }

  /** Buffers a message. Throws if the buffer is full. */
  add(message: Buffer): void {
    if (this.#bytes > 0 && this.#bytes + message.length > MAX_BYTES) {
      throw createError(
        "ERR",
        `dropped a message to other Socket.IO servers: the send buffer is full (${String(this.#messages.length)} messages, ${String(this.#bytes)} bytes); await node.ready() before emitting`,
      );
    }
    this.#wasUsed = true;
    this.#messages.push(message);
    this.#bytes += message.length;
  }

  /** Removes and returns all messages, in order. */
  take(): Buffer[] {
    this.#bytes = 0;
    return this.#messages.splice(0);
  }
}
