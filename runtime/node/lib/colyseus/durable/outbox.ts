// The queues of messages for a room's players who are between two connections.
import { warnRarely } from "../warnings.js";

/** The size of one player's queue, and of all queues in a snapshot together. */
const MAX_BYTES = 256 * 1024;

/** What a message adds to a snapshot besides its content. Counting it also bounds the number of messages. */
const OVERHEAD_BYTES = 32;

export type SavedOutbox = [sessionId: string, messages: Uint8Array[]][];

interface Queue {
  messages: Uint8Array[];
  bytes: number;
  dropped: number;
}

export class Outbox {
  readonly #room: { roomId: string };
  /** By session id. */
  readonly #queues = new Map<string, Queue>();

  constructor(room: { roomId: string }) {
    this.#room = room;
  }

  /** Starts or continues to queue a session's messages, with those that it has not been sent yet. */
  open(sessionId: string, unsent: Uint8Array[] = []): void {
    if (!this.#queues.has(sessionId)) this.#queues.set(sessionId, { messages: [], bytes: 0, dropped: 0 });
    for (const message of unsent) this.add(sessionId, message);
  }

  /** Returns false if the session has no queue. */
  add(sessionId: string, message: Uint8Array): boolean {
    const queue = this.#queues.get(sessionId);
    if (!queue) return false;
    // A copy, because the sender may reuse its buffer.
    queue.messages.push(new Uint8Array(message));
    queue.bytes += sizeOf(message);
    trim(queue, MAX_BYTES);
    return true;
  }

  /** Removes a session's queue, and returns its messages. A loss is reported only here, because many players never return. */
  take(sessionId: string, maxBytes = MAX_BYTES): Uint8Array[] {
    const queue = this.#queues.get(sessionId);
    if (!queue) return [];
    this.discard(sessionId);
    trim(queue, maxBytes);
    if (queue.dropped > 0)
      warnRarely(
        "outbox",
        `the room ${this.#room.roomId} dropped the oldest ${String(queue.dropped)} messages to an absent player, because it keeps only ${String(maxBytes)} bytes of them; put what players must see into the state`,
      );
    return queue.messages;
  }

  /** Removes all messages, for the final snapshot. In any other, a crash could make a player receive them twice. */
  takeAll(): SavedOutbox {
    const waiting = [...this.#queues].filter(([, { bytes, dropped }]) => bytes + dropped > 0);
    return waiting.map(([sessionId]) => [sessionId, this.take(sessionId, Math.floor(MAX_BYTES / waiting.length))]);
  }

  discard(sessionId: string): void {
    this.#queues.delete(sessionId);
  }
}

const sizeOf = (message: Uint8Array): number => message.length + OVERHEAD_BYTES;

function trim(queue: Queue, maxBytes: number): void {
  for (; queue.bytes > maxBytes; queue.dropped++) queue.bytes -= sizeOf(queue.messages.shift() as Uint8Array);
}
