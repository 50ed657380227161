// Conversion of a schema state to JSON and back.
//
// Fields are matched by name, so a new version of a game can add and remove them. Each object keeps the id by which
// clients know it, so that their objects and callbacks stay attached to it after a move. `Schema.restore` keeps neither
// ids nor subclasses, sets and shared objects.
import { type Field, type Ref, type SchemaClass, type SchemaLibrary, type TrackedState, fieldsOf, idOf, instantiate, nextIndex } from "./internals.js";
import { type Json, decodeValue, encodeValue } from "./values.js";

interface SavedClass {
  /** Set if the instances are of a subclass of the declared class. */
  subclass?: { name: string; typeId: number | undefined };
  fields: [name: string, type: string][];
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
  forEach(callback: (element: unknown, key: never) => void): void;
  entries(): Iterable<[number, unknown]>;
  clear(): void;
  push(element: unknown): void;
  set(key: string, element: unknown): void;
  add(element: unknown): void;
}

const COLLECTION_CLASSES = { map: "MapSchema", array: "ArraySchema", set: "SetSchema", collection: "CollectionSchema", stream: "StreamSchema" } as const;

const typeOf = ({ kind, child }: Field): string => (kind === "value" || kind === "ref" ? kind : `${kind} of ${child ? "ref" : "value"}`);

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
      classes.push({ ...subclass, fields: fieldsOf(actual).map((field) => [field.name, typeOf(field)]) });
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
      saved.push(value === null ? null : field.kind === "value" || field.kind === "ref" ? saveElement(value, field) : saveCollection(value as Ref & Collection, field));
    }
    // Objects in other properties, such as physics bodies, cannot be rebuilt from their properties.
    const others = Object.keys(instance).filter((name) => !fields.some((field) => field.name === name) && !["object", "function"].includes(typeof instance[name]));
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
      throw new Error(`the field ${field.name} has the custom collection type "${field.kind}", which cannot be saved; use a built-in collection`);
    }
    return saved;
  }

  return { root: saveInstance(state.root, state.root.constructor), classes, nextId: state.nextId };
}

/**
 * Replaces the content of a state, and returns its objects by id. Objects that `onCreate` has put into fields are kept,
 * because it may hold references to them. `idGap` new ids are skipped, because clients may know them as other objects.
 */
export function restoreState(state: TrackedState, saved: SavedState, library: SchemaLibrary, idGap: number): Map<number, Ref> {
  const refs = new Map<number, Ref>();
  const reused = new Set<unknown>();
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
    const named = [...state.classes.keys()].filter((candidate) => candidate.prototype instanceof declared && candidate.name === subclass.name);
    const alike = named.length === 1 ? named : named.filter((candidate) => String(fieldsOf(candidate).map(({ name }) => name)) === names);
    const found = alike.length === 1 ? alike[0] : alike.find((candidate) => state.classes.get(candidate) === subclass.typeId);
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
    savedClass.fields.forEach(([name, type], position) => {
      const field = fieldsOf(actual).find((candidate) => candidate.name === name);
      const value = values[position] ?? null;
      if (!field) return;
      if (typeOf(field) !== type) throw new Error(`the field ${actual.name}.${name} was saved with the type "${type}", but now has the type "${typeOf(field)}"`);
      if (value === null) instance[name] = undefined;
      else if (field.kind === "value" || field.kind === "ref") instance[name] = restoreElement(value, field, instance[name]);
      else restoreCollection(value as SavedRef, field, instance);
    });
    for (const [name, value] of decodeValue(values[savedClass.fields.length] ?? []) as [string, unknown][]) instance[name] = value;
    return instance;
  }

  function restoreElement(element: Json | undefined, { child }: Field, existing?: unknown): unknown {
    return child ? restoreInstance(element as SavedRef, child, existing) : decodeValue(element ?? null);
  }

  function restoreCollection(savedRef: SavedRef, field: Field, owner: Ref): void {
    if (typeof savedRef === "number") return void (owner[field.name] = shared(savedRef));
    if (!canReuse(owner[field.name])) owner[field.name] = new library[COLLECTION_CLASSES[field.kind as keyof typeof COLLECTION_CLASSES]]();
    const collection = owner[field.name] as Ref & Collection;
    const [id, ...items] = savedRef;
    refs.set(id, collection);
    collection.clear();
    if (field.kind === "array") {
      for (const item of items) collection.push(restoreElement(item, field));
    } else if (field.kind === "map") {
      // Clients remember the old indexes, and would apply the deletion of a reused one to its old key.
      nextIndex.set(collection, (items[0] as number) + idGap);
      for (let at = 1; at < items.length; at += 2) collection.set(items[at] as string, restoreElement(items[at + 1], field));
    } else {
      for (let at = 1; at < items.length; at += 2) {
        nextIndex.set(collection, items[at] as number);
        collection.add(restoreElement(items[at + 1], field));
      }
      nextIndex.set(collection, (items[0] as number) + idGap);
    }
  }

  state.rebuild(saved.nextId + idGap, () => {
    restoreInstance(saved.root, state.root.constructor as SchemaClass, state.root);
    return refs;
  });
  return refs;
}
