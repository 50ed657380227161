// Checks of arguments that are passed to the native module as JSON.
import { createError } from "../errors.js";

/** It also ends the check of a circular value. */
const MAX_PLAIN_DEPTH = 8;

/** Like `JSON.stringify`, but refuses the values that it would silently turn into `null` or `{}`. */
export function toJson(root: unknown): string {
  // A replacer makes it several times slower.
  if (isPlain(root, MAX_PLAIN_DEPTH)) return JSON.stringify(root ?? null);
  return JSON.stringify(root, (name, value: unknown) => {
    if (typeof value === "number" && !Number.isFinite(value))
      throw createError("BADOPTION", `the value of "${name}" is infinite or NaN`);
    if (value instanceof Set || value instanceof Map)
      throw createError("BADOPTION", `the value of "${name}" must be an array or a plain object`);
    return value;
  });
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

export function checkDelay(delayLeaves = 0): number {
  if (Number.isFinite(delayLeaves) && delayLeaves >= 0) return delayLeaves;
  throw createError(
    "BADOPTION",
    `delayLeaves must be a non-negative number of milliseconds, not ${String(delayLeaves)}`,
  );
}
