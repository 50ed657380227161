// Conversion of a game's own values to JSON and back, including the common types that JSON would silently change.
//
// Such a value becomes an object `{ $: type, value }`. So does a plain object that has a property named `$`.

export type Json = null | boolean | number | string | Json[] | { [name: string]: Json };

/** Deeper nesting is taken for a cycle. */
const MAX_DEPTH = 100;

/** How many levels of a path a message shows. */
const MAX_SHOWN_DEPTH = 8;

export interface Encoding {
  /** What messages call the whole value. */
  name?: string;
  /** The levels that will enclose the value. */
  depth?: number;
  /** Converts objects that are saved elsewhere, such as those in the state. Returns `undefined` for all others. */
  link?: (value: object) => Json | undefined;
  /** Receives each part that will not come back as it is: what it is, such as "a function", and where. */
  onLoss?: (kind: string, path: string) => void;
  /** Whether an instance of a class is such a part even if it has a `toJSON` method. */
  reportsToJson?: boolean;
}

export type LinkDecoder = (link: Json) => unknown;

/** The property names and indexes that lead to a part of a value. */
type Path = (string | number)[];

const NO_OPTIONS: Encoding = {};

const tagged = (type: string, value: Json = null): Json => ({ $: type, value });

/** As in JSON, an instance of any other class becomes a plain object, and properties that hold functions are omitted. */
export function encodeValue(value: unknown, encoding = NO_OPTIONS, path?: Path): Json {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value;
    case "number":
      return Number.isFinite(value) ? value : tagged("number", String(value));
    case "bigint":
      return tagged("bigint", String(value));
    case "object":
      return value === null ? null : encodeObject(value, encoding, path ?? []);
    case "function":
    case "symbol":
      encoding.onLoss?.(`a ${typeof value}`, formatPath(encoding, path ?? []));
      return tagged("undefined");
    case "undefined":
      return tagged("undefined");
  }
}

function encodeObject(value: object, encoding: Encoding, path: Path): Json {
  if (path.length + (encoding.depth ?? 0) >= MAX_DEPTH)
    throw new Error(
      `${formatPath(encoding, path)} is circular or nested more than ${String(MAX_DEPTH)} levels deep; keep only plain data there, such as ids in place of objects`,
    );
  const encode = (child: unknown, key: string | number): Json => {
    path.push(key);
    const json = encodeValue(child, encoding, path);
    path.pop();
    return json;
  };
  const linked = encoding.link?.(value);
  if (linked !== undefined) return tagged("link", linked);
  if (Array.isArray(value)) return Array.from(value, encode);
  if (value instanceof Date) return tagged("Date", encodeValue(value.getTime()));
  if (value instanceof Map) return tagged("Map", Array.from(value, encode));
  if (value instanceof Set) return tagged("Set", Array.from(value, encode));
  if (value instanceof Uint8Array)
    return tagged(Buffer.isBuffer(value) ? "Buffer" : "Uint8Array", Buffer.from(value).toString("base64"));
  if (ArrayBuffer.isView(value))
    throw new Error(
      `${formatPath(encoding, path)} is a ${value.constructor.name}, which cannot be saved; convert it to an array or a Uint8Array`,
    );
  const hasToJson = "toJSON" in value && typeof value.toJSON === "function";
  const prototype = Object.getPrototypeOf(value) as { constructor?: { name: string } } | null;
  if (prototype && Object.getPrototypeOf(prototype) && (!hasToJson || encoding.reportsToJson))
    encoding.onLoss?.(`an instance of ${prototype.constructor?.name || "a class"}`, formatPath(encoding, path));
  if (hasToJson) return encode((value.toJSON as () => unknown)(), "toJSON()");
  const entries: [string, Json][] = [];
  for (const [name, child] of Object.entries(value)) {
    if (child === undefined) continue;
    const json = encode(child, name);
    if (typeof child !== "function") entries.push([name, json]);
  }
  return Object.hasOwn(value, "$") ? tagged("Object", entries) : Object.fromEntries(entries);
}

function formatPath({ name = "the value" }: Encoding, path: Path): string {
  const steps = path.slice(0, MAX_SHOWN_DEPTH).map((key) => (typeof key === "number" ? `[${String(key)}]` : `.${key}`));
  return name + steps.join("") + (path.length > MAX_SHOWN_DEPTH ? "..." : "");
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

/** Returns the properties of an encoded plain object, without decoding their values. */
export function propertiesOf(json: Json): [name: string, value: Json][] {
  const object = json as Record<string, Json>;
  return object.$ === "Object" ? (object.value as [string, Json][]) : Object.entries(object);
}
