// The JSON form of an application's values. It has no envelope, so that other languages read and write the same values.
//
// What JSON is known to do stays: `toJSON` applies, `undefined` is omitted or becomes `null`, and an instance of a class
// becomes its own data. Bytes take the form that `Buffer.toJSON` has. Whatever else would lose its content is refused.
import { types } from "node:util";

import { bytesOf } from "../bytes.js";
import { type HeadcountError, createError } from "../errors.js";
import { isLiteral, tagOf } from "../option-values.js";
import { isSignal } from "./scope.js";

/** It also ends the check of a circular value. */
const MAX_PLAIN_DEPTH = 8;

/** Like `JSON.stringify`, but keeps bytes and errors, and refuses what it would silently change. */
export function toJson(root: unknown): string {
  return stringify(root, (bytes) => bytes.toJSON());
}

/** Like `toJson`, for a reader in Rust. Bytes become a list of numbers, which `serde` reads as a `Vec<u8>`. */
export function toRustJson(root: unknown): string {
  return stringify(root, (bytes) => Array.from(bytes));
}

function stringify(root: unknown, encodeBytes: (bytes: Buffer) => unknown): string {
  // A replacer makes it several times slower.
  if (isPlain(root, MAX_PLAIN_DEPTH)) return JSON.stringify(root ?? null);
  function replace(this: Record<string, unknown>, name: string, value: unknown): unknown {
    if (typeof value === "string" || Number.isFinite(value)) return value;
    // `value` is the result of `toJSON`.
    const original = this[name];
    const bytes = bytesOf(original) ?? bytesOf(value);
    if (bytes) return encodeBytes(bytes);
    if (value === null && types.isDate(original)) throw unsendable(name, "an invalid date");
    // A function in an instance of a class is one of its methods.
    if (typeof value === "function" && !Array.isArray(this) && !isLiteral(this)) return undefined;
    return toJsonForm(name, value);
  }
  let json;
  try {
    json = JSON.stringify(root, replace) as string | undefined;
  } catch (error) {
    // A circular value.
    if ((error as Partial<Error> | null)?.name !== "TypeError") throw error;
    throw createError("BADOPTION", `the value cannot be serialized as JSON: ${(error as Error).message}`);
  }
  return json ?? "null";
}

/** Replaces an object whose content is not in its enumerable properties, or refuses the value. */
function toJsonForm(name: string, value: unknown): unknown {
  if (typeof value === "number") throw unsendable(name, "infinite or NaN", "send null or a string instead");
  if (typeof value === "bigint") throw unsendable(name, "a BigInt", "send it as a string");
  if (typeof value === "function" || typeof value === "symbol") throw unsendable(name, `a ${typeof value}`);
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Error || Error.isError(value))
    return Object.assign({ name: value.name, message: value.message }, value);
  if (types.isMap(value)) throw unsendable(name, "a Map", "convert it with Object.fromEntries");
  if (types.isSet(value)) throw unsendable(name, "a Set", "convert it with Array.from");
  if (types.isPromise(value)) throw unsendable(name, "a Promise", "await it first");
  if (isSignal(value)) throw unsendable(name, "a signal", "pass the options after the value, which may be null");
  if (types.isBoxedPrimitive(value)) return value;
  const tag = tagOf(value);
  if (tag !== "Object" && tag !== "Array" && Object.keys(value).length === 0) throw unsendable(name, `a ${tag}`);
  return value;
}

function unsendable(name: string, what: string, remedy = "send plain data"): HeadcountError {
  const place = name === "" ? "the value" : `the value of ${JSON.stringify(name.slice(0, 100))}`;
  return createError("BADOPTION", `${place} is ${what}, which JSON cannot carry; ${remedy}`);
}

/** Whether a value has only arrays, object literals and the primitives of JSON. */
function isPlain(value: unknown, depth: number): boolean {
  if (typeof value === "number") return Number.isFinite(value);
  if (typeof value !== "object") return typeof value === "string" || typeof value === "boolean" || value === undefined;
  if (value === null) return true;
  const prototype: unknown = Object.getPrototypeOf(value);
  if (depth === 0 || (prototype !== Object.prototype && prototype !== Array.prototype)) return false;
  return Object.values(value).every((inner) => isPlain(inner, depth - 1));
}

export function toJsonObject(what: string, value: unknown): string {
  if (typeof value === "object" && value !== null && !(Symbol.iterator in value)) return toJson(value);
  throw createError("BADOPTION", `${what} must be a plain object`);
}

/** Like `JSON.parse`, but restores bytes. */
export function fromJson(json: string): unknown {
  const value: unknown = JSON.parse(json);
  return json.includes('"Buffer"') ? restoreBytes(value) : value;
}

/** It has no recursion, because a player may have chosen the depth. */
function restoreBytes(root: unknown): unknown {
  const holder = { root };
  const parents: Record<string, unknown>[] = [holder];
  for (let parent; (parent = parents.pop());) {
    for (const [name, value] of Object.entries(parent)) {
      if (typeof value !== "object" || value === null) continue;
      // The buffer has its own memory, so that any typed array can view it.
      if (isBufferForm(value)) parent[name] = Buffer.from(Uint8Array.from(value.data).buffer);
      else parents.push(value as Record<string, unknown>);
    }
  }
  return holder.root;
}

function isBufferForm(value: { type?: unknown; data?: unknown }): value is { data: number[] } {
  const { type, data } = value;
  if (type !== "Buffer" || !Array.isArray(data) || Object.keys(value).length !== 2) return false;
  return data.every((byte) => typeof byte === "number" && byte === (byte & 0xff));
}

/** For a number that is derived from an argument. The arguments themselves are checked by their signatures. */
export function checkInteger(what: string, value: number, min: number, max = 2 ** 31 - 1): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw createError(
    "BADOPTION",
    `${what} must be an integer from ${String(min)} to ${String(max)}, not ${typeof value === "string" ? JSON.stringify(value) : String(value)}`,
  );
}
