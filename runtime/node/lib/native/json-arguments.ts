// Checks of arguments that are passed to the native module as JSON.
import { types } from "node:util";

import { createError } from "../errors.js";
import { warnRarely } from "../warnings.js";

/** It also ends the check of a circular value. */
const MAX_PLAIN_DEPTH = 8;

/** Like `JSON.stringify`, but refuses the numbers and collections that it would silently turn into `null` or `{}`. */
export function toJson(root: unknown): string {
  return stringify(root, (problem) => {
    throw createError("BADOPTION", problem);
  });
}

/** The same for requests and the messages of actors, which warn of such values instead. */
export function toJsonOrWarn(root: unknown): string {
  return stringify(root, warnOfLoss);
}

function warnOfLoss(problem: string): void {
  warnRarely("a value without a JSON form", `a value loses its content as JSON: ${problem}`);
}

function stringify(root: unknown, report: (problem: string) => void): string {
  // A replacer makes it several times slower.
  if (isPlain(root, MAX_PLAIN_DEPTH)) return JSON.stringify(root ?? null);
  return JSON.stringify(root, (name, value: unknown) => {
    if (typeof value === "number" && !Number.isFinite(value)) report(`the value of "${name}" is infinite or NaN`);
    else if (value instanceof Set || value instanceof Map)
      report(`the value of "${name}" must be an array or a plain object`);
    else if (typeof value === "object" && value !== null) return toJsonForm(name, value);
    return value;
  });
}

/** Replaces an object whose content is not in its enumerable properties. */
function toJsonForm(name: string, value: object): unknown {
  if (value instanceof Error || types.isNativeError(value))
    return Object.assign({ name: value.name, message: value.message }, value);
  if (types.isAnyArrayBuffer(value)) return Buffer.from(value).toJSON();
  if (types.isDataView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toJSON();
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
  const hasForm = type === "Object" || type === "Array" || types.isBoxedPrimitive(value) || types.isTypedArray(value);
  if (!hasForm && Object.keys(value).length === 0)
    warnOfLoss(`the value of "${name}" is a ${type}${types.isPromise(value) ? "; await it first" : ""}`);
  return value;
}

/** Whether a value has only arrays, object literals and primitives, and no number that is not finite. */
function isPlain(value: unknown, depth: number): boolean {
  if (typeof value === "number") return Number.isFinite(value);
  if (typeof value !== "object" || value === null) return typeof value !== "function";
  const prototype: unknown = Object.getPrototypeOf(value);
  if (depth === 0 || (prototype !== Object.prototype && prototype !== Array.prototype)) return false;
  return Object.values(value).every((inner) => isPlain(inner, depth - 1));
}

export function checkInteger(what: string, value: number, min: number, max = 2 ** 31 - 1): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw createError(
    "BADOPTION",
    `${what} must be an integer from ${String(min)} to ${String(max)}, not ${typeof value === "string" ? JSON.stringify(value) : String(value)}`,
  );
}

export function checkString(what: string, value: unknown): string {
  if (typeof value === "string") return value;
  throw createError("BADOPTION", `${what} must be a string, not ${String(value)}`);
}

export function toJsonObject(what: string, value: unknown): string {
  if (typeof value === "object" && value !== null && !(Symbol.iterator in value)) return toJson(value);
  throw createError("BADOPTION", `${what} must be a plain object`);
}

export function checkFunction(what: string, value: unknown): void {
  if (typeof value !== "function") throw createError("BADOPTION", `${what} must be a function`);
}

/** Refuses unknown options, and known ones of another type. Any option may be `undefined` or `null`. */
export function checkOptions(method: string, options: unknown, types: Record<string, string>): void {
  const isValid = ([name, value]: [string, unknown]): boolean =>
    Object.hasOwn(types, name) && (value === undefined || value === null || typeof value === types[name]);
  // A signal that is passed in place of the options has no entries.
  const isObject = Object.prototype.toString.call(options) === "[object Object]";
  const invalid = isObject ? Object.entries(options as object).find((it) => !isValid(it)) : undefined;
  if (isObject && !invalid) return;
  const found = invalid ? `, but it got ${invalid[0]}: ${typeof invalid[1]}` : "";
  const expected = Object.entries(types).map(([name, type]) => `${name}: ${type}`);
  throw createError("BADOPTION", `the options of ${method} are { ${expected.join(", ")} }${found}`);
}
