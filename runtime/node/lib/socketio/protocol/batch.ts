// Batches of messages between servers. The header lists each message's rooms, so that a server without a client in
// them need not decode it.
//
// Format: the version byte, the header as JSON, a line feed, and the encoded messages. A single encoded message starts
// with `[` or a zero byte instead.
import type { Room } from "socket.io-adapter";

import { type Encoded, toBuffer } from "./codec.js";
import { type Positions, malformedMessage } from "./messages.js";

const VERSION = 1;
const LINE_FEED = 10;

/** A single message up to this length is sent without a header, which would take as long to decode. */
const MAX_UNBATCHED_LENGTH = 256;

export interface BatchEntry extends Positions {
  /** The encoded message. It is absent if the messages between the positions were for other servers only. */
  bytes?: Encoded;
  /** The rooms of a broadcast. If there are none, every server must decode the message. */
  rooms: Room[];
}

type HeaderEntry = [before: number, after: number, length: number, rooms: Room[]];

export const isBatch = (bytes: Encoded): bytes is Buffer => typeof bytes !== "string" && bytes[0] === VERSION;

/** Encodes entries as payloads of at most `limit` bytes. Each message must itself be within the limit. */
export function encodeBatches(runId: string, entries: BatchEntry[], limit: number): Encoded[] {
  if (entries.length === 0) return [];
  const single = entries.length === 1 ? entries[0] : undefined;
  if (single?.bytes && (single.rooms.length === 0 || single.bytes.length <= MAX_UNBATCHED_LENGTH))
    return [single.bytes];
  const messages = entries.map(({ bytes = "" }) => toBuffer(bytes));
  const header = entries.map(({ before, after, rooms }, at): HeaderEntry => [
    before,
    after,
    messages[at]?.length ?? 0,
    rooms,
  ]);
  const batch = Buffer.concat([
    Buffer.from(`${String.fromCharCode(VERSION)}${JSON.stringify([runId, header])}\n`),
    ...messages,
  ]);
  if (batch.length <= limit) return [batch];
  if (single) return [single.bytes ?? batch];
  const half = entries.length >> 1;
  return [...encodeBatches(runId, entries.slice(0, half), limit), ...encodeBatches(runId, entries.slice(half), limit)];
}

const isHeaderEntry = (value: unknown): value is HeaderEntry =>
  Array.isArray(value) &&
  typeof value[0] === "number" &&
  typeof value[1] === "number" &&
  typeof value[2] === "number" &&
  Array.isArray(value[3]);

function parseHeader(text: string): [runId: string, entries: HeaderEntry[]] {
  try {
    const [runId, entries] = JSON.parse(text) as [unknown, unknown[]];
    if (typeof runId === "string" && entries.every(isHeaderEntry)) return [runId, entries];
  } catch {
    // Reported below.
  }
  throw malformedMessage();
}

export interface BatchReader {
  /** Whether a broadcast to these rooms concerns this server. */
  needs(rooms: Room[]): boolean;
  /** Passes over messages. Returns `false` if they are out of order, and must therefore be decoded. */
  skip(runId: string, before: number, after: number): boolean;
  receive(bytes: Buffer): void;
}

/** Passes the messages of a batch to the reader, in order. Any application can publish to the same topic. */
export function readBatch(batch: Buffer, reader: BatchReader): void {
  let start = batch.indexOf(LINE_FEED) + 1;
  const [runId, entries] = parseHeader(batch.toString("utf8", 1, start));
  for (const [before, after, length, rooms] of entries) {
    if (length === 0) reader.skip(runId, before, after);
    else if (reader.needs(rooms) || !reader.skip(runId, before, after))
      reader.receive(batch.subarray(start, start + length));
    start += length;
  }
}
