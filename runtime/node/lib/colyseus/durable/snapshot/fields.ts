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
import type { SavedTree } from "./saved-state.js";
import { restoreUnknownFields, saveUnknownFields } from "./state.js";
import { type UnknownFields, UnknownObject } from "./unknown/index.js";
import type { Source } from "./unknown/state.js";
import { type Json, encodeValue, propertiesOf } from "./values.js";

/** A property of an object in the state or, without an owner, of the room. */
export type SavedField = [name: string, value: unknown, owner?: Ref | UnknownObject | undefined];

/** A copy of a schema object that is not in the state, such as a card that has not been dealt. */
export type DetachedLink = {
  className: string;
  typeId?: number;
  values: Json;
  /** A `SavedTree` with the fields that the writer's class lacked, if the object had them in the state. */
  unknownFields?: Json;
};

/** What a copy is restored with. */
export interface Attaching {
  state: TrackedState | undefined;
  /** The restored state of the same snapshot. */
  source: Source | undefined;
  library: SchemaLibrary;
  /** Absent if unknown fields are dropped. */
  unknown: UnknownFields | undefined;
  /** Whether this version never reads the copy, which may then have an unknown class. */
  isUnread: boolean;
}

export function saveFields(
  room: Room,
  state: TrackedState | undefined,
  names: readonly string[],
  unknown: UnknownFields | undefined,
): SavedField[] {
  const namesOf = (owner: object): readonly string[] => {
    const unlisted = unknown?.unlistedOf(owner);
    return unlisted ? [...names, ...unlisted] : names;
  };
  const saved = namesOf(room)
    .filter((name) => Object.hasOwn(room, name))
    .map((name): SavedField => [name, Reflect.get(room, name)]);
  for (const ref of names.length > 0 || unknown ? (state?.refs() ?? []) : []) {
    for (const name of namesOf(ref)) if (isUnsynchronizedObject(ref, name)) saved.push([name, ref[name], ref]);
  }
  return unknown ? [...saved, ...unknown.ownedByUnknown] : saved;
}

export function restoreFields(room: Room, saved: SavedField[]): void {
  for (const [name, value, ...owner] of saved) {
    // The owner is undefined if a new version has removed the field that held it.
    const target = owner.length === 0 ? room : owner[0];
    if (target && !(target instanceof UnknownObject)) Object.assign(target, { [name]: value });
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
  unknown: UnknownFields | undefined,
  encode: (part: unknown) => Json,
): DetachedLink | undefined {
  if (!isRef(value)) return undefined;
  const typeId = state?.classes.get(value.constructor as SchemaClass);
  const className = value.constructor.name;
  if (typeId !== undefined) {
    const names = new Set([...fieldsOf(value.constructor).map(({ name }) => name), ...Object.keys(value)]);
    const values = encode(Object.fromEntries([...names].map((name) => [name, value[name]])));
    const tree = state && unknown && saveUnknownFields(value, state, unknown.state);
    return { className, typeId, values, ...(tree && { unknownFields: tree as unknown as Json }) };
  }
  const collection = "push" in value ? "ArraySchema" : "set" in value && "keys" in value ? "MapSchema" : undefined;
  return collection && { className: collection, values: encode([...(value as Ref & Iterable<unknown>)]) };
}

export function attach(
  link: DetachedLink,
  { state, source, library, unknown, isUnread }: Attaching,
  decode: (part: Json, isUnread: boolean) => unknown,
): Ref | UnknownObject {
  const { className, typeId, values, unknownFields } = link;
  if (typeId === undefined) {
    const elements = decode(values, isUnread) as unknown[][];
    // A collection cannot hold a placeholder.
    if (isUnread && elements.flat().some((element) => element instanceof UnknownObject))
      return new UnknownObject({ ...link, values: elements });
    const collection = new library[className as "ArraySchema" | "MapSchema"]() as Ref &
      Record<"push" | "set", (...args: unknown[]) => void>;
    for (const element of elements) {
      if (className === "MapSchema") collection.set(...element);
      else collection.push(element);
    }
    return collection;
  }
  // Classes may be anonymous, or share a minified name.
  const named = [...(state?.classes ?? [])].filter(([candidate]) => candidate.name === className);
  const [schemaClass] = (named.length === 1 ? named[0] : named.find(([, id]) => id === typeId)) ?? [];
  // The `unknownFields` of a placeholder could outlast the objects of the state that they refer to.
  if (!schemaClass && isUnread && !(unknown && unknownFields))
    return new UnknownObject({ ...link, values: decode(values, true) });
  if (!schemaClass || !state)
    throw new Error(`a saved field has an instance of ${className}, which the state can no longer contain`);
  const instance = instantiate(schemaClass);
  const fields = fieldsOf(schemaClass);
  for (const [name, json] of propertiesOf(values)) {
    const isKnown = fields.some((field) => field.name === name) || Object.hasOwn(instance, name);
    instance[name] = decode(json, !isKnown);
    // The copy does not say which values are fields. In the state, only the primitive ones would be saved.
    if (!isKnown && typeof instance[name] === "object") unknown?.carryProperty(instance, name);
  }
  if (unknownFields && source)
    restoreUnknownFields(instance, unknownFields as unknown as SavedTree, state, library, unknown?.state, source);
  return instance;
}
