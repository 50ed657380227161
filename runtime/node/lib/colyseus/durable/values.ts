// Conversion of a game's own values to JSON and back, including the common types that JSON would silently change.
//
// Such a value becomes an object `{ $: type, value }`. So does a plain object that has a property named `$`.

export type Json = null | boolean | number | string | Json[] | { [name: string]: Json };

/** Deeper nesting is taken for a cycle. */
const MAX_DEPTH = 100;

/** Converts objects that are saved elsewhere, such as those in the state. Returns `undefined` for all others. */
export type LinkEncoder = (value: object) => Json | undefined;
export type LinkDecoder = (link: Json) => unknown;

const tagged = (type: string, value: Json = null): Json => ({ $: type, value });

/** As in JSON, an instance of any other class becomes a plain object, and properties that hold functions are omitted. */
export function encodeValue(value: unknown, link?: LinkEncoder, depth = 0): Json {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value;
    case "number":
      return Number.isFinite(value) ? value : tagged("number", String(value));
    case "bigint":
      return tagged("bigint", String(value));
    case "object":
      return value === null ? null : encodeObject(value, link, depth);
    case "undefined":
    case "function":
    case "symbol":
      return tagged("undefined");
  }
}

function encodeObject(value: object, link: LinkEncoder | undefined, depth: number): Json {
  if (depth >= MAX_DEPTH) throw new Error(`a value is circular or nested more than ${String(MAX_DEPTH)} levels deep; keep it out of onCacheRoom, userData, auth and the room's options`);
  const encode = (child: unknown): Json => encodeValue(child, link, depth + 1);
  const linked = link?.(value);
  if (linked !== undefined) return tagged("link", linked);
  if (Array.isArray(value)) return Array.from(value, encode);
  if (value instanceof Date) return tagged("Date", encode(value.getTime()));
  if (value instanceof Map) return tagged("Map", Array.from(value, encode));
  if (value instanceof Set) return tagged("Set", Array.from(value, encode));
  if (value instanceof Uint8Array) return tagged(Buffer.isBuffer(value) ? "Buffer" : "Uint8Array", Buffer.from(value).toString("base64"));
  if (ArrayBuffer.isView(value)) throw new Error(`a ${value.constructor.name} cannot be saved; convert it to an array or a Uint8Array`);
  if ("toJSON" in value && typeof value.toJSON === "function") return encode((value.toJSON as () => unknown)());
  const entries = Object.entries(value).filter(([, child]) => child !== undefined && typeof child !== "function");
  return Object.hasOwn(value, "$") ? tagged("Object", entries.map(encode)) : Object.fromEntries(entries.map(([name, child]) => [name, encode(child)]));
}

export function decodeValue(json: Json, link?: LinkDecoder): unknown {
  if (typeof json !== "object" || json === null) return json;
  const decode = (child: Json): unknown => decodeValue(child, link);
  if (Array.isArray(json)) return json.map(decode);
  const { $: type, value = null } = json;
  switch (type) {
    case undefined:
      return Object.fromEntries(Object.entries(json).map(([name, child]) => [name, decode(child)]));
    case "undefined":
      return undefined;
    case "number":
      return Number(value);
    case "bigint":
      return BigInt(value as string);
    case "link":
      return link?.(value);
    case "Date":
      return new Date(decode(value) as number);
    case "Map":
      return new Map(decode(value) as [unknown, unknown][]);
    case "Set":
      return new Set(decode(value) as unknown[]);
    case "Object":
      return Object.fromEntries(decode(value) as [string, unknown][]);
    case "Buffer":
      return Buffer.from(value as string, "base64");
    case "Uint8Array":
      return Uint8Array.from(Buffer.from(value as string, "base64"));
    default:
      throw new Error(`it has a value of the unknown type ${JSON.stringify(type)}`);
  }
}
