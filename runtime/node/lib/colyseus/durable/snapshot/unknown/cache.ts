// Unknown properties of the cache, which is the result of `onCacheRoom`.
//
// A cache has no schema. So a property is unknown if `onCacheRoom` does not return it right after the restore, unless
// `onRestoreRoom` has consumed it: a pending payout must not return at each move.
//
// Invariant: an unknown property is written back below the same path of names and map keys, while that path exists.
// An element of a list has no such path, so an unknown property there cannot be carried.
import { inspect } from "node:util";

import { isRef, isView } from "../../internals/schema.js";

type Container = Record<string, unknown> | Map<unknown, unknown>;

/** What one object of the cache lacks, and the same for the objects inside it. */
interface Missing {
  own: Map<string, unknown>;
  nested: Map<unknown, Missing>;
}

/** Observes which properties of a decoded cache `onRestoreRoom` reads. */
export class CacheReads {
  readonly cache: unknown;
  /** For each plain object, and for a cache that is an array: whether each of its properties has been read. */
  readonly #reads = new Map<unknown, Map<string, boolean>>();
  readonly #undoings: (() => void)[] = [];

  constructor(cache: unknown) {
    this.cache = cache;
    this.#visit(cache);
    if (Array.isArray(cache) && !isRef(cache)) this.#observe(cache);
  }

  #visit(value: unknown): void {
    if (typeof value !== "object" || value === null) return;
    const isPlain = Object.getPrototypeOf(value) === Object.prototype;
    for (const child of isPlain ? Object.values(value) : value instanceof Map ? value.values() : elementsOf(value))
      this.#visit(child);
    if (isPlain) this.#observe(value);
  }

  // Not a proxy, which the game would keep, and which `structuredClone` refuses.
  #observe(object: object): void {
    const reads = new Map<string, boolean>();
    this.#reads.set(object, reads);
    // Otherwise `console.log` would show only `[Getter/Setter]`.
    const shown = Array.isArray(object) ? object.slice() : { ...object };
    Object.defineProperty(object, inspect.custom, { value: () => shown, configurable: true });
    this.#undoings.push(() => Reflect.deleteProperty(object, inspect.custom));
    for (const [name, saved] of Object.entries(object) as [string, unknown][]) {
      const assign = (value: unknown): void => void Reflect.defineProperty(object, name, { value, writable: true });
      const get = (): unknown => (reads.set(name, true), saved);
      reads.set(name, false);
      Object.defineProperty(object, name, { get, set: assign });
      this.#undoings.push(() => {
        if (Object.getOwnPropertyDescriptor(object, name)?.get === get) assign(saved);
      });
    }
  }

  /** Makes the properties ordinary ones again. */
  stop(): void {
    for (const undo of this.#undoings.splice(0)) undo();
  }

  /** Whether each property has been read, if this is one of the observed objects. */
  of(value: unknown): ReadonlyMap<string, boolean> | undefined {
    return this.#reads.get(value);
  }
}

export class UnknownCache {
  /** An unknown property inside a list, if there is one. */
  nameInList: string | undefined;
  readonly #missing: Missing | undefined;
  /** Whether this version has no cache of its own at the moment, and has ignored the saved one. */
  readonly #isIgnored: boolean;
  /** The end of a tuple of which this version knows only `length` elements. */
  #tail: { length: number; elements: unknown[] } | undefined;

  /** `current` is what `onCacheRoom` returns after the restore, and `words` are those in the source of `onRestoreRoom`. */
  constructor(reads: CacheReads, current: unknown, words: ReadonlySet<string>) {
    const comparison = new Comparison(reads, words);
    const { cache } = reads;
    this.#isIgnored = current === undefined && reads.of(cache)?.values().some(Boolean) === false;
    this.#missing = comparison.missing(cache, this.#isIgnored ? {} : current);
    this.nameInList = comparison.nameInList;
    if (!Array.isArray(cache) || !Array.isArray(current)) return;
    const { length } = current;
    const tailReads = [...(reads.of(cache)?.values() ?? [])].slice(length);
    if (length > 0 && tailReads.length > 0 && !tailReads.includes(true))
      this.#tail = { length, elements: cache.slice(length) };
  }

  get isEmpty(): boolean {
    return !this.#missing && !this.#tail;
  }

  /** Returns a cache with the unknown properties, and forgets those whose object is gone or now has them itself. */
  mergeInto(cache: unknown): unknown {
    if (this.#missing) return merge(this.#missing, this.#isIgnored ? (cache ?? {}) : cache);
    if (Array.isArray(cache) && cache.length === this.#tail?.length) return cache.concat(this.#tail.elements);
    this.#tail = undefined;
    return cache;
  }
}

class Comparison {
  nameInList: string | undefined;
  readonly #reads: CacheReads;
  readonly #words: ReadonlySet<string>;

  constructor(reads: CacheReads, words: ReadonlySet<string>) {
    this.#reads = reads;
    this.#words = words;
  }

  missing(saved: unknown, current: unknown): Missing | undefined {
    if (saved === current) return undefined;
    this.#compareLists(elementsOf(saved), elementsOf(current));
    const container = containerOf(current);
    if (!container || (container instanceof Map ? !(saved instanceof Map) : !this.#isRecord(saved))) return undefined;
    const names = container instanceof Map ? [] : this.#unknownNames(saved, new Set(Object.keys(container)));
    const own = new Map(names.map((name) => [name, childOf(saved as Container, name)]));
    const nested = new Map<unknown, Missing>();
    for (const key of keysOf(saved as Container)) {
      const inner = this.missing(childOf(saved as Container, key), childOf(container, key));
      if (inner) nested.set(key, inner);
    }
    return own.size + nested.size > 0 ? { own, nested } : undefined;
  }

  /** The game may reorder and filter a list, so all its elements are compared with all. */
  #compareLists(saved: unknown[], current: unknown[]): void {
    if (saved.length === 0 || current.length === 0) return;
    const containers = current.flatMap((element) => containerOf(element) ?? []);
    const records = containers.filter((each): each is Record<string, unknown> => !(each instanceof Map));
    const savedRecords = saved.filter((element) => this.#isRecord(element));
    const known = new Set(records.flatMap((record) => Object.keys(record)));
    const unknown = records.length > 0 ? savedRecords.map((record) => this.#unknownNames(record, known)) : [];
    // A property that only some elements had may have left the list with them.
    const [first = []] = unknown;
    this.nameInList ??=
      saved.length > current.length
        ? first.find((name) => unknown.every((names) => names.includes(name)))
        : unknown.flat()[0];
    const savedValues = groupValues(savedRecords);
    const currentValues = groupValues(records);
    for (const [name, values] of savedValues) this.#compareLists(values, currentValues.get(name) ?? []);
    const innerOf = (value: unknown): unknown[] => (value instanceof Map ? [...value.values()] : elementsOf(value));
    this.#compareLists(saved.flatMap(innerOf), current.flatMap(innerOf));
  }

  #isRecord(saved: unknown): saved is Record<string, unknown> {
    return !Array.isArray(saved) && this.#reads.of(saved) !== undefined;
  }

  #unknownNames(saved: unknown, known: ReadonlySet<string>): string[] {
    const reads = [...(this.#reads.of(saved) ?? [])];
    // `Object.assign` and a spread also read properties that the game has never heard of. So does a loop, but one
    // that leaves an empty object has consumed the entries of a dictionary.
    const mayBeCopied = known.size > 0 && reads.every(([, isRead]) => isRead);
    const isConsumed = (name: string, isRead: boolean): boolean =>
      !Object.hasOwn(saved as object, name) || (isRead && (!mayBeCopied || this.#words.has(name)));
    return reads.filter(([name, isRead]) => !known.has(name) && !isConsumed(name, isRead)).map(([name]) => name);
  }
}

function merge({ own, nested }: Missing, value: unknown): unknown {
  const container = containerOf(value);
  if (!container || container instanceof Map) own.clear();
  if (!container) {
    nested.clear();
    return value;
  }
  // A copy, because the object may be the game's own.
  const entries = new Map<unknown, unknown>(container instanceof Map ? container : Object.entries(container));
  for (const [key, inner] of nested) {
    if (entries.has(key)) entries.set(key, merge(inner, entries.get(key)));
    else nested.delete(key);
  }
  for (const [name, carried] of own) {
    if (entries.has(name)) own.delete(name);
    else entries.set(name, carried);
  }
  return container instanceof Map ? entries : Object.fromEntries(entries as Map<string, unknown>);
}

/** Returns the map or the object whose entries a snapshot would hold for a value, if there is one. */
function containerOf(value: unknown): Container | undefined {
  if (typeof value !== "object" || value === null || isRef(value) || isView(value)) return undefined;
  if (value instanceof Map) return value;
  if (Array.isArray(value) || value instanceof Set || ArrayBuffer.isView(value)) return undefined;
  const { toJSON } = value as { toJSON?: unknown };
  return typeof toJSON === "function" ? containerOf(toJSON.call(value)) : (value as Container);
}

function groupValues(records: Record<string, unknown>[]): Map<string, unknown[]> {
  const groups = Map.groupBy(records.flatMap(Object.entries<unknown>), ([name]) => name);
  return new Map([...groups].map(([name, entries]) => [name, entries.map(([, value]) => value)]));
}

const elementsOf = (value: unknown): unknown[] =>
  Array.isArray(value) ? value : value instanceof Set ? [...(value as Set<unknown>)] : [];

const keysOf = (container: Container): Iterable<unknown> =>
  container instanceof Map ? container.keys() : Object.keys(container);

const childOf = (container: Container, key: unknown): unknown =>
  container instanceof Map ? container.get(key) : container[key as string];
