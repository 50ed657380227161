// The properties that the option `fields` names: those of the room, and unsynchronized ones of objects in its state.
import type { Room } from "../internals/core.js";
import {
  type Ref,
  type SchemaClass,
  type SchemaLibrary,
  type TrackedState,
  fieldsOf,
  instantiate,
  isRef,
} from "../internals/schema.js";
import { type Json, encodeValue } from "./values.js";

/** A property of an object in the state or, without an owner, of the room. */
export type SavedField = [name: string, value: unknown, owner?: Ref | undefined];

/** A copy of a schema object that is not in the state, such as a card that has not been dealt. */
export type DetachedLink = { className: string; typeId?: number; values: Json };

export function saveFields(room: Room, state: TrackedState | undefined, names: readonly string[]): SavedField[] {
  const saved = names
    .filter((name) => Object.hasOwn(room, name))
    .map((name): SavedField => [name, Reflect.get(room, name)]);
  for (const ref of names.length > 0 ? (state?.refs() ?? []) : []) {
    for (const name of names) if (isUnsynchronizedObject(ref, name)) saved.push([name, ref[name], ref]);
  }
  return saved;
}

export function restoreFields(room: Room, saved: SavedField[]): void {
  for (const [name, value, ...owner] of saved) {
    // The owner is undefined if a new version has removed the field that held it.
    const target = owner.length === 0 ? room : owner[0];
    if (target) Object.assign(target, { [name]: value });
  }
}

/** Whether a schema instance has such a property. The state's own snapshot has only the primitive ones. */
export function isUnsynchronizedObject(ref: Ref, name: string): boolean {
  if (!Object.hasOwn(ref, name) || typeof ref[name] !== "object" || Symbol.iterator in ref) return false;
  return !fieldsOf(ref.constructor).some((field) => field.name === name);
}

/** Whether a field with this value would come back as it is. */
export function isPlainData(value: unknown): boolean {
  const onLoss = (kind: string): never => {
    throw new Error(kind);
  };
  try {
    encodeValue(value, { link: (part) => (isRef(part) ? null : undefined), onLoss, reportsToJson: true });
    return true;
  } catch {
    return false;
  }
}

/** Copies an instance of one of the state's classes, an `ArraySchema` or a `MapSchema`. Returns nothing for other objects. */
export function detach(
  value: object,
  state: TrackedState | undefined,
  encode: (part: unknown) => Json,
): DetachedLink | undefined {
  if (!isRef(value)) return undefined;
  const typeId = state?.classes.get(value.constructor as SchemaClass);
  const className = value.constructor.name;
  if (typeId !== undefined) {
    const names = new Set([...fieldsOf(value.constructor).map(({ name }) => name), ...Object.keys(value)]);
    return { className, typeId, values: encode(Object.fromEntries([...names].map((name) => [name, value[name]]))) };
  }
  const collection = "push" in value ? "ArraySchema" : "set" in value && "keys" in value ? "MapSchema" : undefined;
  return collection && { className: collection, values: encode([...(value as Ref & Iterable<unknown>)]) };
}

export function attach(
  { className, typeId, values }: DetachedLink,
  state: TrackedState | undefined,
  library: SchemaLibrary,
  decode: (part: Json) => unknown,
): Ref {
  if (typeId === undefined) {
    const collection = new library[className as "ArraySchema" | "MapSchema"]() as Ref &
      Record<"push" | "set", (...args: unknown[]) => void>;
    for (const element of decode(values) as unknown[][]) {
      if (className === "MapSchema") collection.set(...element);
      else collection.push(element);
    }
    return collection;
  }
  // Classes may be anonymous, or share a minified name.
  const named = [...(state?.classes ?? [])].filter(([candidate]) => candidate.name === className);
  const [schemaClass] = (named.length === 1 ? named[0] : named.find(([, id]) => id === typeId)) ?? [];
  if (!schemaClass)
    throw new Error(`a saved field has an instance of ${className}, which the state can no longer contain`);
  return Object.assign(instantiate(schemaClass), decode(values));
}
