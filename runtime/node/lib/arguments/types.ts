// The types of arguments and options.
import { isMap, isUint8Array } from "node:util/types";

import { bytesOf } from "../bytes.js";
import { isSignal } from "../native/scope.js";
import { isLiteral, isRecord, tagOf } from "../option-values.js";

export interface Type {
  /** Completes "must be". */
  expected: string;
  /** Whether a method can use the value as it is. */
  test(value: unknown): boolean;
  /** Converts a value that fails the test, or returns `undefined` if it is invalid. */
  convert?(value: unknown): unknown;
  isOptional?: boolean;
  /** The code of a refusal, if it is not `BADOPTION`. */
  code?: string;
  advice?: string;
  /** The options, if this is an object of options. */
  fields?: Types;
  /** Whether an instance of a class may have other fields, as its own state. */
  allowsState?: boolean;
}

export type Types = Record<string, Type>;

const MAX_INT32 = 2 ** 31 - 1;

export const optional = (type: Type): Type => ({ ...type, isOptional: true });

export const string: Type = { expected: "a string", test: (value) => typeof value === "string" };
export const number: Type = { expected: "a number", test: (value) => typeof value === "number" };
export const boolean: Type = { expected: "true or false", test: (value) => typeof value === "boolean" };
export const callback: Type = { expected: "a function", test: (value) => typeof value === "function" };
export const record: Type = { expected: "a plain object", test: isRecord };
export const signal: Type = { expected: "an AbortSignal", test: isSignal };

/** A value that is checked while it is serialized, or settings, which the native module checks. */
export const anything: Type = { expected: "anything", test: () => true, isOptional: true };

export const defined: Type = { expected: "a JSON value, such as null", test: (value) => value !== undefined };

export const bigint: Type = {
  expected: "a BigInt, such as 5n",
  test: (value) => typeof value === "bigint",
  code: "InvalidArg",
};

export const integer = (min: number, max = MAX_INT32, unit = ""): Type => ({
  expected: `an integer from ${String(min)} to ${String(max)}${unit && `, in ${unit}`}`,
  test: (value) => Number.isInteger(value) && (value as number) >= min && (value as number) <= max,
});

export const milliseconds = (min: number, max = MAX_INT32): Type => integer(min, max, "milliseconds");

export const safeInteger = integer(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);

export const exactly = (wanted: unknown): Type => ({
  expected: typeof wanted === "string" ? JSON.stringify(wanted) : String(wanted),
  test: (value) => value === wanted,
});

export const either = (first: Type, second: Type): Type => ({
  ...first,
  expected: `${first.expected}, or ${second.expected}`,
  test: (value) => first.test(value) || second.test(value),
  convert: (value) => first.convert?.(value) ?? second.convert?.(value),
});

export const count = either(integer(0, Number.MAX_SAFE_INTEGER), exactly(Infinity));

/** A key, a topic or a value. */
export const data: Type = {
  expected: "a string, a number or a Uint8Array",
  test: (value) => typeof value === "string" || typeof value === "number" || isUint8Array(value),
  convert: bytesOf,
  code: "InvalidArg",
  advice: "use JSON.stringify to store other values",
};

/** A command's number. As in Redis clients it may be given as text, and the command decides whether it is valid. */
export const numeric: Type = { expected: "a number", test: (value) => data.test(value), code: "InvalidArg" };

const accept = (type: Type, value: unknown): unknown => (type.test(value) ? value : type.convert?.(value));

/** Any iterable. It becomes an array, because an iterator can be read only once. */
export const list = (item: Type): Type => ({
  ...item,
  expected: `a list, each of whose items is ${item.expected}`,
  test: () => false,
  convert(value) {
    // A string or a buffer is iterable too.
    if (typeof value !== "object" || value === null || !(Symbol.iterator in value) || bytesOf(value)) return undefined;
    const items = Array.from(value as Iterable<unknown>, (it) => accept(item, it));
    return items.includes(undefined) ? undefined : items;
  },
});

export const oneOrList = (item: Type): Type => ({
  ...either(item, list(item)),
  expected: `${item.expected}, or a list of those`,
});

const dataList = list(data);

/** The fields of a hash. They become a list in which names and values alternate. */
export const hashFields: Type = {
  ...dataList,
  expected: `an object, a Map or pairs, whose values are each ${data.expected}`,
  convert(value) {
    const entries = isMap(value) ? [...value] : isRecord(value) ? Object.entries(value) : undefined;
    return dataList.convert?.(entries?.flat() ?? value);
  },
};

/** A room's name. An object must have a text form of its own, as a database id has. */
export const room: Type = {
  expected: "a string or a number",
  test: (value) => typeof value === "string" || typeof value === "number",
  convert(value) {
    if (typeof value === "bigint") return String(value);
    if (typeof value !== "object" || value === null || isLiteral(value)) return undefined;
    if (Symbol.iterator in value) return bytesOf(value)?.toString();
    // eslint-disable-next-line @typescript-eslint/no-base-to-string -- the default form is checked for
    const text = String(value);
    return text === `[object ${tagOf(value)}]` ? undefined : text;
  },
};

/** An object of options, each of which may be `undefined` or `null`. */
export const options = (fields: Types): Type => ({
  expected: "an object",
  test: (value) => isRecord(value) || tagOf(value) === "AbortController",
  isOptional: true,
  fields,
});

/** Options that are mostly callbacks, and so may be the methods of an application's object. */
export const callbacks = (fields: Types): Type => ({ ...options(fields), allowsState: true });

export const required = (type: Type): Type => ({ ...type, isOptional: false });
