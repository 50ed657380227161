// Checks of arguments that are passed to the native module as JSON.
import { createError } from "./errors.js";

/** Like `JSON.stringify`, but refuses the values that it would silently turn into `null` or `{}`. */
export function toJson(root: unknown): string {
  return JSON.stringify(root ?? null, (name, value: unknown) => {
    if (typeof value === "number" && !Number.isFinite(value)) throw createError("BADOPTION", `the value of "${name}" is infinite or NaN`);
    if (value instanceof Set || value instanceof Map) throw createError("BADOPTION", `the value of "${name}" must be an array or a plain object`);
    return value;
  });
}

export function checkInteger(what: string, value: number, min: number): number {
  if (Number.isInteger(value) && value >= min && value < 2 ** 31) return value;
  throw createError("BADOPTION", `${what} must be an integer from ${String(min)} to 2^31 - 1, not ${String(value)}`);
}
