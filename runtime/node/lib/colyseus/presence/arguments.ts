// Converts arguments as the Redis client of `RedisPresence` does, because games rely on that whatever the types say.
import { isUint8Array } from "node:util/types";

import type { Data } from "../../data/presence.js";

/** The values that the Redis client of `RedisPresence` accepts. */
export type Value = Data | boolean | bigint | null | undefined;

/**
 * Bytes are copied, because the call may have to wait. An object with a text form of its own, such as a date or a
 * database id, becomes that text. Any other stays as it is, so the call fails instead of storing `[object Object]`.
 */
export function toData(value: unknown): Data {
  if (typeof value === "string" || typeof value === "number") return value;
  if (value === null || value === undefined) return "";
  if (isUint8Array(value)) return Buffer.from(value);
  if (Array.isArray(value)) return value.length === 1 ? toData(value[0]) : (value as unknown as Data);
  try {
    // eslint-disable-next-line @typescript-eslint/no-base-to-string -- the default form is checked for
    const text = String(value);
    return text === Object.prototype.toString.call(value) ? (value as Data) : text;
  } catch {
    return value as Data;
  }
}

export const toDataList = (values: unknown[]): Data[] => values.flat().map(toData);

/** For topics, which are also the names of events. */
export function toName(value: unknown): string {
  // eslint-disable-next-line @typescript-eslint/no-base-to-string -- as in `RedisPresence`
  return typeof value === "string" ? value : String(value ?? "");
}

/** The native module parses a number's text as Redis does, and rejects what is not valid. */
export const toNumber = (value: unknown): number => toData(value) as number;
