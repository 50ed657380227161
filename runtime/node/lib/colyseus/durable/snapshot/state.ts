// Conversion of a schema state to JSON and back.
//
// Fields are matched by name, so a new version of a game can add and remove them. Each object keeps the id by which
// clients know it, so that their objects and callbacks stay attached to it after a move. `Schema.restore` keeps neither
// ids nor subclasses, sets and shared objects.
import {
  type Field,
  type Ref,
  type SchemaClass,
  type SchemaLibrary,
  type TrackedState,
  fieldsOf,
  fitsEncoding,
  idOf,
  instantiate,
  needsDenseIndexes,
  nextIndex,
} from "../internals/schema.js";
import { type Json, decodeValue, encodeValue } from "./values.js";

interface SavedClass {
  /** Set if the instances are of a subclass of the declared class. */
  subclass?: { name: string; typeId: number | undefined };
  /** Release 0.1.3 did not save `primitive`. */
  fields: [name: string, type: string, primitive?: string][];
}

/**
 * A schema instance is `[id, index of its class, ...field values, properties that are not fields?]`. An array is
 * `[id, ...elements]`, a map `[id, next index, key, value, ...]`, and any other collection
 * `[id, next index, index, element, ...]`. An object that has occurred before is only its id.
 */
type SavedRef = number | [number, ...Json[]];

export interface SavedState {
  classes: SavedClass[];
  root: SavedRef;
  nextId: number;
}

interface Collection extends Iterable<unknown> {
  forEach(callback: (element: unknown, key: string) => void): void;
  entries(): Iterable<[number, unknown]>;
  clear(): void;
  push(element: unknown): void;
  set(key: string, element: unknown): void;
  add(element: unknown): void;
}

type ElementRestorer = (element: Json | undefined, existing?: unknown) => unknown;

const COLLECTION_CLASSES = {
  map: "MapSchema",
  array: "ArraySchema",
  set: "SetSchema",
  collection: "CollectionSchema",
  stream: "StreamSchema",
} as const;

const typeOf = ({ kind, child }: Field): string =>
  kind === "value" || kind === "ref" ? kind : `${kind} of ${child ? "ref" : "value"}`;

export function saveState(state: TrackedState): SavedState {
  const classes: SavedClass[] = [];
  const indexes = { declared: new Map<object, number>(), subclass: new Map<object, number>() };
  const seen = new Set<number>();

  function classIndex(actual: SchemaClass, isSubclass: boolean): number {
    const known = isSubclass ? indexes.subclass : indexes.declared;
    let index = known.get(actual);
    if (index === undefined) {
      const subclass = isSubclass && { subclass: { name: actual.name, typeId: state.classes.get(actual) } };
      known.set(actual, (index = classes.length));
      classes.push({
        ...subclass,
        fields: fieldsOf(actual).map((field) =>
          field.primitive ? [field.name, typeOf(field), field.primitive] : [field.name, typeOf(field)],
        ),
      });
    }
    return index;
  }

  function saveInstance(instance: Ref, declared: object): SavedRef {
    const id = idOf(instance);
    if (seen.size === seen.add(id).size) return id;
    const actual = instance.constructor as SchemaClass;
    const fields = fieldsOf(actual);
    const saved: SavedRef = [id, classIndex(actual, actual !== declared)];
    for (const field of fields) {
      const value = instance[field.name] ?? null;
      saved.push(
        value === null
          ? null
          : field.kind === "value" || field.kind === "ref"
            ? saveElement(value, field)
            : saveCollection(value as Ref & Collection, field),
      );
    }
    // Objects in other properties, such as physics bodies, cannot be rebuilt from their properties.
    const others = Object.keys(instance).filter(
      (name) => !fields.some((field) => field.name === name) && !["object", "function"].includes(typeof instance[name]),
    );
    if (others.length > 0) saved.push(encodeValue(others.map((name) => [name, instance[name]])));
    return saved;
  }

  function saveElement(element: unknown, { child }: Field): Json {
    return child ? saveInstance(element as Ref, child) : encodeValue(element);
  }

  function saveCollection(collection: Ref & Collection, field: Field): SavedRef {
    const id = idOf(collection);
    if (seen.size === seen.add(id).size) return id;
    const saved: SavedRef = [id];
    if (field.kind === "array") {
      collection.forEach((element) => saved.push(saveElement(element, field)));
    } else if (field.kind === "map") {
      saved.push(nextIndex.get(collection));
      collection.forEach((element, key) => saved.push(key, saveElement(element, field)));
    } else if (field.kind in COLLECTION_CLASSES) {
      saved.push(nextIndex.get(collection));
      for (const [index, element] of collection.entries()) saved.push(index, saveElement(element, field));
    } else {
      throw new Error(
        `the field ${field.name} has the custom collection type "${field.kind}", which cannot be saved; use a built-in collection`,
      );
    }
    return saved;
  }

  return { root: saveInstance(state.root, state.root.constructor), classes, nextId: state.nextId };
}

export interface RestoredState {
  /** The state's objects by id. */
  refs: Map<number, Ref>;
  /** Whether any of them has other fields than it was saved with. */
  hasOtherFields: boolean;
  /** The saved fields that their classes no longer have. */
  droppedFields: Set<string>;
}

/**
 * Replaces the content of a state. Objects that `onCreate` has put into fields are kept,
 * because it may hold references to them. `idGap` new ids are skipped, because clients may know them as other objects.
 */
export function restoreState(
  state: TrackedState,
  saved: SavedState,
  library: SchemaLibrary,
  idGap: number,
): RestoredState {
  const refs = new Map<number, Ref>();
  const reused = new Set<unknown>();
  let hasOtherFields = false;
  const droppedFields = new Set<string>();
  const canReuse = (existing: unknown): existing is Ref => Boolean(existing) && reused.size < reused.add(existing).size;

  function shared(id: number): Ref {
    const ref = refs.get(id);
    if (ref) return ref;
    throw new Error("an object in the state is shared with a field that no longer exists");
  }

  function findClass({ subclass, fields }: SavedClass, declared: SchemaClass): SchemaClass {
    if (!subclass) return declared;
    const names = String(fields.map(([name]) => name));
    // Classes may be anonymous, or share a minified name.
    const named = [...state.classes.keys()].filter(
      (candidate) => candidate.prototype instanceof declared && candidate.name === subclass.name,
    );
    const alike =
      named.length === 1
        ? named
        : named.filter((candidate) => String(fieldsOf(candidate).map(({ name }) => name)) === names);
    const found =
      alike.length === 1 ? alike[0] : alike.find((candidate) => state.classes.get(candidate) === subclass.typeId);
    if (found) return found;
    throw new Error(`the state has an instance of ${subclass.name}, which is not a known subclass of ${declared.name}`);
  }

  function restoreInstance(savedRef: SavedRef, declared: SchemaClass, existing?: unknown): Ref {
    if (typeof savedRef === "number") return shared(savedRef);
    const [id, index, ...values] = savedRef;
    const savedClass = saved.classes[index as number] as SavedClass;
    const actual = findClass(savedClass, declared);
    const instance = canReuse(existing) && existing.constructor === actual ? existing : instantiate(actual);
    refs.set(id, instance);
    const fields = fieldsOf(actual);
    hasOtherFields ||= fields.length !== savedClass.fields.length;
    savedClass.fields.forEach(([name, type, primitive], position) => {
      const field = fields.find((candidate) => candidate.name === name);
      const value = values[position] ?? null;
      hasOtherFields ||= field !== fields[position];
      if (!field) return void droppedFields.add(name);
      if (typeOf(field) !== type)
        throw new Error(
          `the field ${actual.name}.${name} was saved with the type "${type}", but now has the type "${typeOf(field)}"`,
        );
      const restoreElement: ElementRestorer = (element, existing) => {
        if (field.child) return restoreInstance(element as SavedRef, field.child, existing);
        return checkEncoding(
          decodeValue(element ?? null),
          `${actual.name}.${name}`,
          primitive,
          field.primitive as string,
        );
      };
      if (value === null) instance[name] = undefined;
      else if (field.kind === "value" || field.kind === "ref") instance[name] = restoreElement(value, instance[name]);
      else restoreCollection(value as SavedRef, field, instance, restoreElement);
    });
    for (const [name, value] of decodeValue(values[savedClass.fields.length] ?? []) as [string, unknown][])
      instance[name] = value;
    return instance;
  }

  function restoreCollection(savedRef: SavedRef, field: Field, owner: Ref, restoreElement: ElementRestorer): void {
    if (typeof savedRef === "number") return void (owner[field.name] = shared(savedRef));
    if (!canReuse(owner[field.name]))
      owner[field.name] = new library[COLLECTION_CLASSES[field.kind as keyof typeof COLLECTION_CLASSES]]();
    const collection = owner[field.name] as Ref & Collection;
    const [id, ...items] = savedRef;
    refs.set(id, collection);
    collection.clear();
    if (field.kind === "array") {
      for (const item of items) collection.push(restoreElement(item));
    } else if (field.kind === "map") {
      // Clients remember the old indexes, and would apply the deletion of a reused one to its old key.
      nextIndex.set(collection, (items[0] as number) + idGap);
      for (let at = 1; at < items.length; at += 2) collection.set(items[at] as string, restoreElement(items[at + 1]));
    } else if (needsDenseIndexes()) {
      nextIndex.set(collection, 0);
      for (let at = 2; at < items.length; at += 2) collection.add(restoreElement(items[at]));
    } else {
      for (let at = 1; at < items.length; at += 2) {
        nextIndex.set(collection, items[at] as number);
        collection.add(restoreElement(items[at + 1]));
      }
      nextIndex.set(collection, (items[0] as number) + idGap);
    }
  }

  state.rebuild(saved.nextId + idGap, () => {
    restoreInstance(saved.root, state.root.constructor as SchemaClass, state.root);
    return refs;
  });
  return { refs, hasOtherFields, droppedFields };
}

/** Refuses a value that clients would receive as another, because its field has changed its encoding. */
function checkEncoding(value: unknown, field: string, saved: string | undefined, current: string): unknown {
  // Without the saved encoding, a number out of range may have been so before.
  const isUnchanged = saved === undefined ? (typeof value === "string") === (current === "string") : saved === current;
  if (isUnchanged || value === undefined || value === null || fitsEncoding(value, current)) return value;
  throw new Error(`the field ${field} has a ${typeof value} that its new type "${current}" cannot hold`);
}
