// Reading an application's option objects. `Object.entries` and `JSON.stringify` see nothing in a URL, a set, a promise or
// a getter, so each is converted here or refused. Types are told by their tags, because test runners have their own globals.
import { fileURLToPath } from "node:url";

import { createError } from "./errors.js";

type Scalar = string | number | boolean | bigint;

/** Options that consist only of what a settings file can hold. */
export interface PlainOptions {
  [name: string]: Scalar | Scalar[] | PlainOptions;
}

/** The options that take a URL. For all others, only a file URL has a meaning: its path. */
const URL_OPTIONS = new Set(["backend", "redis.sentinels"]);

export const tagOf = (value: unknown): string => Object.prototype.toString.call(value).slice("[object ".length, -1);

/** Whether a value is an object with named properties, such as a literal, a module or an instance of a class. */
export const isRecord = (value: unknown): value is Record<string, unknown> =>
  ["Object", "Module"].includes(tagOf(value)) && !("then" in (value as object) || Symbol.iterator in (value as object));

/** Whether a value is an object without a class. */
export function isLiteral(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Names a value's type, but does not show the value, which may be a secret. */
export function describe(value: unknown): string {
  if (value === null || value === undefined || typeof value === "number") return String(value);
  if (typeof value !== "object") return `a ${typeof value}`;
  return "then" in value ? "a promise, which must be awaited first" : `an object of the type ${tagOf(value)}`;
}

/** The properties that destructuring would find, including inherited ones and getters. */
function propertiesOf(record: Record<string, unknown>): Record<string, unknown> {
  const properties = new Map<string, unknown>();
  for (let owner: unknown = record; owner !== null; owner = Object.getPrototypeOf(owner)) {
    for (const [name, descriptor] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
      const isOption = descriptor.enumerable === true || ("get" in descriptor && name !== "__proto__");
      if (isOption && !properties.has(name)) properties.set(name, record[name]);
    }
  }
  return Object.fromEntries(properties);
}

/** Copies the options of the function `user` into an object literal. It refuses anything that has no named options. */
export function readOptions<Options>(user: string, options: Options): Options {
  if (isRecord(options)) return propertiesOf(options) as Options;
  throw createError("BADOPTION", `the options must be an object, but ${user} got ${describe(options)}`);
}

/** Converts a node's options to plain values, and omits those that are `undefined`. */
export function toPlain(options: object, table = ""): PlainOptions {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  return Object.fromEntries(given.map(([name, value]) => [name, toPlainValue(`${table}${name}`, value)]));
}

function toPlainValue(name: string, value: unknown): PlainOptions[string] {
  if (isRecord(value)) return toPlain(propertiesOf(value), `${name}.`);
  if (!Array.isArray(value) && tagOf(value) !== "Set") return toScalar(name, value, "is");
  return Array.from(value as Iterable<unknown>, (item) => toScalar(name, item, "contains"));
}

function toScalar(name: string, value: unknown, verb: "is" | "contains"): Scalar {
  if (["string", "boolean", "bigint"].includes(typeof value) || Number.isFinite(value)) return value as Scalar;
  if (tagOf(value) === "URL") {
    const { href, protocol } = value as URL;
    if (URL_OPTIONS.has(name)) return href;
    if (protocol === "file:") return fileURLToPath(href);
  }
  const advice = verb === "is" ? "pass a plain value, or omit it to use the default" : "list only strings";
  throw createError("BADOPTION", `the option \`${name}\` ${verb} ${describe(value)}; ${advice}`);
}
