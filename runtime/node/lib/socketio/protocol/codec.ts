// Encoding of messages between servers: JSON, followed by any binary attachments.
import { randomBytes } from "node:crypto";

import { bytesOf } from "../../bytes.js";
import { type NonJsonValue, findNonJson, isNonJson, restoreNonJson } from "./non-json.js";

/** The JSON key of an attachment placeholder. It is random, so that user data cannot be mistaken for one. */
const PLACEHOLDER_KEY = randomBytes(9).toString("base64");

/** The depth at which the scan of a value stops, because the value may be circular. */
const MAX_SCAN_DEPTH = 32;

/** An encoded value. Plain JSON may stay a string, which costs much less than a buffer. */
export type Encoded = string | Buffer;

export const toBuffer = (encoded: Encoded): Buffer => (typeof encoded === "string" ? Buffer.from(encoded) : encoded);

interface Header {
  mark: string;
  lengths: number[];
  value: unknown;
  /** `value` has the JSON form of these. */
  nonJson?: NonJsonValue[];
}

/** Encodes JSON values and binary data. */
export function encode(value: unknown): Buffer {
  return toBuffer(encodeWith(value, false));
}

/** Like `encode`, but also preserves dates and non-finite numbers, which a custom parser can exchange with clients. */
export function encodeForClients(value: unknown): Encoded {
  return encodeWith(value, true);
}

/** Whether a value is known to contain only JSON values, so that it needs no replacer, which is three times as slow. */
function isPlainJson(value: unknown, depth: number): boolean {
  if (typeof value !== "object") return typeof value !== "number" || Number.isFinite(value);
  if (value === null) return true;
  if (depth > MAX_SCAN_DEPTH || "toJSON" in value) return false;
  if (Array.isArray(value)) {
    for (const item of value) if (!isPlainJson(item, depth + 1)) return false;
    return true;
  }
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return false;
  for (const key in value) if (!isPlainJson((value as Record<string, unknown>)[key], depth + 1)) return false;
  return true;
}

function encodeWith(value: unknown, keepsNonJson: boolean): Encoded {
  if (isPlainJson(value, 0)) return JSON.stringify(value);
  const attachments: Uint8Array[] = [];
  let hasNonJson = false as boolean;
  // Replace binary values through their parent. Otherwise `Buffer.toJSON` first converts them to arrays of numbers.
  const text = JSON.stringify(value, (_, parent: unknown) => {
    if (typeof parent !== "object" || parent === null) return parent;
    // These bytes are the result of a `toJSON`.
    const own = bytesOf(parent);
    if (own) return { [PLACEHOLDER_KEY]: attachments.push(own) - 1 };
    let copy: Record<string, unknown> | undefined;
    for (const [key, child] of Object.entries(parent)) {
      hasNonJson ||= keepsNonJson && isNonJson(child);
      const bytes = bytesOf(child);
      if (!bytes) continue;
      copy ??= (Array.isArray(parent) ? [...(parent as unknown[])] : { ...parent }) as Record<string, unknown>;
      copy[key] = { [PLACEHOLDER_KEY]: attachments.push(bytes) - 1 };
    }
    return copy ?? parent;
  });
  if (attachments.length === 0 && !hasNonJson) return text;
  const lengths = attachments.map((attachment) => attachment.byteLength);
  const nonJson = hasNonJson ? `,"nonJson":${JSON.stringify(findNonJson(value))}` : "";
  const head = Buffer.from(
    `{"mark":${JSON.stringify(PLACEHOLDER_KEY)},"lengths":[${lengths.join()}],"value":${text}${nonJson}}`,
  );
  const size = Buffer.alloc(5);
  size.writeUInt32BE(head.length, 1);
  return Buffer.concat([size, head, ...attachments]);
}

export function decode(bytes: Encoded): unknown {
  if (typeof bytes === "string") return JSON.parse(bytes);
  // JSON text never starts with a zero byte.
  if (bytes[0] !== 0) return JSON.parse(bytes.toString());
  let position = 5 + bytes.readUInt32BE(1);
  const { mark, lengths, value, nonJson = [] } = JSON.parse(bytes.toString("utf8", 5, position)) as Header;
  const attachments = lengths.map((length) => bytes.subarray(position, (position += length)));
  const restore = (item: unknown): unknown => {
    if (typeof item !== "object" || item === null) return item;
    if (Array.isArray(item)) return item.map(restore);
    if (mark in item) return attachments[(item as Record<string, number>)[mark] ?? -1];
    return Object.fromEntries(Object.entries(item).map(([key, inner]) => [key, restore(inner)]));
  };
  const decoded = attachments.length > 0 ? restore(value) : value;
  restoreNonJson(decoded, nonJson);
  return decoded;
}

/** Like `decode`, but returns `undefined` for invalid input, which another application may have sent. */
export function tryDecode(bytes: Encoded): unknown {
  try {
    return decode(bytes);
  } catch {
    return undefined;
  }
}
