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
import {
  type ClassName,
  ObjectIndex,
  type Relation,
  type SavedClass,
  type SavedObject,
  type SavedRef,
  type SavedState,
  type SavedTree,
  describeField,
  typeOf,
} from "./saved-state.js";
import { type CarriedFields, type Source, type UnknownState, type Writer, saveCarriedFields } from "./unknown/state.js";
import { type Json, decodeValue, encodeValue } from "./values.js";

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

export function saveState(state: TrackedState, unknown?: UnknownState): SavedState {
  const writer = createWriter(state, unknown, new Set());
  const root = writer.saveInstance(state.root, "declared");
  return { root, classes: writer.finish(), nextId: state.nextId };
}

/** Saves only the unknown fields of an instance outside the state, if it has any. Objects in the state are only ids there. */
export function saveUnknownFields(instance: Ref, state: TrackedState, unknown: UnknownState): SavedTree | undefined {
  const carried = unknown.fieldsOf(instance);
  if (!carried) return undefined;
  const id = unknown.idOf(instance, state);
  const writer = createWriter(state, unknown, new Set([id]), (ref) => state.contains(ref));
  const index = writer.classIndex(carried, "declared", () => ({ fields: carried.fields }));
  return { root: [id, index, ...saveCarriedFields(carried, writer)], classes: writer.finish() };
}

function createWriter(
  state: TrackedState,
  unknown: UnknownState | undefined,
  seen: Set<number>,
  isSavedElsewhere?: (ref: Ref) => boolean,
): Writer & { finish(): SavedClass[] } {
  const classes: SavedClass[] = [];
  const indexes: Record<Relation, Map<object, number>> = {
    declared: new Map(),
    subclass: new Map(),
    unknown: new Map(),
  };
  /** The actual class of each saved class that has no `subclass`. */
  const declaredClasses = new Map<SavedClass, SchemaClass>();
  const sharedAsSubclass = new Set<SchemaClass>();
  const nameOf = (actual: SchemaClass): ClassName => ({ name: actual.name, typeId: state.classes.get(actual) });
  const isFirst = (id: number): boolean => seen.size < seen.add(id).size;

  function classIndex(key: object, relation: Relation, describe: () => SavedClass): number {
    let index = indexes[relation].get(key);
    if (index === undefined) indexes[relation].set(key, (index = classes.push(describe()) - 1));
    return index;
  }

  function addClass(actual: SchemaClass, relation: Relation, carried: CarriedFields | undefined): number {
    return classIndex(carried?.fields ?? actual, relation, () => {
      const fields = [...fieldsOf(actual).map(describeField), ...(carried?.fields ?? [])];
      if (relation !== "declared")
        return { subclass: { ...nameOf(actual), ...(relation === "unknown" && { mayBeDeclared: true }) }, fields };
      const savedClass = { fields };
      declaredClasses.set(savedClass, actual);
      return savedClass;
    });
  }

  function saveInstance(instance: Ref, relation: Relation): SavedRef {
    const id = unknown ? unknown.idOf(instance, state) : idOf(instance);
    const actual = instance.constructor as SchemaClass;
    if (isSavedElsewhere?.(instance) || !isFirst(id)) {
      if (relation !== "declared") sharedAsSubclass.add(actual);
      return id;
    }
    const fields = fieldsOf(actual);
    const carried = unknown?.fieldsOf(instance);
    const index = indexes[relation].get(carried?.fields ?? actual) ?? addClass(actual, relation, carried);
    const saved: SavedRef = [id, index];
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
    if (carried) saved.push(...saveCarriedFields(carried, writer));
    // Objects in other properties, such as physics bodies, cannot be rebuilt from their properties.
    const others = Object.keys(instance).filter(
      (name) => !fields.some((field) => field.name === name) && !["object", "function"].includes(typeof instance[name]),
    );
    if (others.length > 0) saved.push(encodeValue(others.map((name) => [name, instance[name]])));
    return saved;
  }

  function saveElement(element: unknown, { child }: Field): Json {
    if (!child) return encodeValue(element);
    return saveInstance(element as Ref, (element as Ref).constructor === child ? "declared" : "subclass");
  }

  function saveCollection(collection: Ref & Collection, field: Field): SavedRef {
    const id = unknown ? unknown.idOf(collection, state) : idOf(collection);
    if (isSavedElsewhere?.(collection) || !isFirst(id)) return id;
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

  function finish(): SavedClass[] {
    for (const [savedClass, actual] of declaredClasses)
      if (sharedAsSubclass.has(actual)) savedClass.sharedAs = nameOf(actual);
    return classes;
  }

  const writer = { isFirst, classIndex, saveInstance, saveCollection, finish };
  return writer;
}

export interface RestoredState extends Source {
  /** Whether any of its objects has other fields than it was saved with. */
  hasOtherFields: boolean;
}

/**
 * Replaces the content of a state. Objects that `onCreate` has put into fields are kept,
 * because it may hold references to them. `idGap` new ids are skipped, because clients may know them as other objects.
 * Without `unknown`, the fields that the state's classes lack are dropped.
 */
export function restoreState(
  state: TrackedState,
  saved: SavedState,
  library: SchemaLibrary,
  idGap: number,
  unknown?: UnknownState,
): RestoredState {
  const { restored, restoreRoot } = createReader(state, saved, library, idGap, unknown, undefined);
  state.rebuild(saved.nextId + idGap, () => {
    restoreRoot(state.root);
    return restored.refs;
  });
  return restored;
}

/** Applies the result of `saveUnknownFields` to an instance. `outer` is the restored state of the same snapshot. */
export function restoreUnknownFields(
  instance: Ref,
  saved: SavedTree,
  state: TrackedState,
  library: SchemaLibrary,
  unknown: UnknownState | undefined,
  outer: Source,
): void {
  createReader(state, saved, library, 0, unknown, outer).restoreRoot(instance);
}

function createReader(
  state: TrackedState,
  saved: SavedTree,
  library: SchemaLibrary,
  idGap: number,
  unknown: UnknownState | undefined,
  outer: Source | undefined,
): { restored: RestoredState; restoreRoot: (root: Ref) => void } {
  const refs = new Map<number, Ref>();
  const index = new ObjectIndex(saved);
  const restored: RestoredState = { refs, index, collectionFields: new Map(), idGap, outer, hasOtherFields: false };
  const reused = new Set<unknown>();
  const canReuse = (existing: unknown): existing is Ref => Boolean(existing) && reused.size < reused.add(existing).size;

  function findRestored(savedRef: SavedRef): Ref | undefined {
    const id = typeof savedRef === "number" ? savedRef : savedRef[0];
    return refs.get(id) ?? outer?.refs.get(id);
  }

  /** The first occurrence of a shared object may be in a field that this version lacks, and has therefore skipped. */
  function definitionOf(savedRef: SavedRef, type: string): SavedObject {
    if (typeof savedRef !== "number") return savedRef;
    const definition = index.get(savedRef);
    if (definition?.type === type) return definition.object;
    throw new Error("an object in the state is shared with a field that no longer exists");
  }

  function findClass(savedClass: SavedClass, declared: SchemaClass, isDefinition: boolean): SchemaClass {
    const { subclass, sharedAs, fields } = savedClass;
    const className = subclass ?? (isDefinition ? undefined : sharedAs);
    if (!className && isDefinition) return declared;
    const names = fields.map(([name]) => name);
    const namesIn = (candidate: SchemaClass): string[] => fieldsOf(candidate).map(({ name }) => name);
    // A version that has carried some of the fields has saved those last.
    const hasSameNames = (each: SchemaClass): boolean => String(namesIn(each).sort()) === String(names.toSorted());
    if (!className) {
      // Releases before 0.2 did not save `sharedAs`.
      const isLikelier = (each: SchemaClass): boolean => each.prototype instanceof declared && hasSameNames(each);
      if (hasSameNames(declared) || !state.classes.keys().some(isLikelier)) return declared;
      throw new Error("an object in the state is shared with a field that no longer exists, and its class is unclear");
    }
    const mayBeDeclared = !isDefinition || subclass?.mayBeDeclared === true;
    // Classes may be anonymous, or share a minified name.
    const named = [...state.classes.keys()].filter(
      (candidate) =>
        (candidate.prototype instanceof declared || (mayBeDeclared && candidate === declared)) &&
        candidate.name === className.name,
    );
    const alike = named.length === 1 ? named : named.filter(hasSameNames);
    const found =
      alike.length === 1 ? alike[0] : alike.find((candidate) => state.classes.get(candidate) === className.typeId);
    if (!found)
      throw new Error(
        `the state has an instance of ${className.name}, which is not a known subclass of ${declared.name}`,
      );
    if (!unknown || className.name !== "") return found;
    // The next snapshot would have the fields of both classes, and match neither.
    const [savedNames, ownNames] = [new Set(names), new Set(namesIn(found))];
    if (savedNames.isSubsetOf(ownNames) || ownNames.isSubsetOf(savedNames)) return found;
    throw new Error(
      `the state has an instance of an anonymous subclass of ${declared.name} with other fields than the known one; give the subclasses names`,
    );
  }

  function restoreInstance(savedRef: SavedRef, declared: SchemaClass, existing?: unknown): Ref {
    const shared = findRestored(savedRef);
    if (shared) return shared;
    const object = definitionOf(savedRef, "ref");
    const actual = findClass(index.classOf(object), declared, object === savedRef);
    return fill(canReuse(existing) && existing.constructor === actual ? existing : instantiate(actual), object);
  }

  function fill(instance: Ref, object: SavedObject): Ref {
    const [id, , ...values] = object;
    const savedClass = index.classOf(object);
    const actual = instance.constructor;
    refs.set(id, instance);
    const fields = fieldsOf(actual);
    const carried: CarriedFields = { fields: [], values: [], source: restored };
    restored.hasOtherFields ||= fields.length !== savedClass.fields.length;
    savedClass.fields.forEach((description, position) => {
      const [name, type, primitive] = description;
      const field = fields.find((candidate) => candidate.name === name);
      const value = values[position] ?? null;
      restored.hasOtherFields ||= field !== fields[position];
      if (!field) {
        if (!unknown) return;
        // This version has it as an unsynchronized property, which it saves, and whose default would replace the value.
        if (
          type === "value" &&
          Object.hasOwn(instance, name) &&
          !["object", "function"].includes(typeof instance[name])
        )
          return void (instance[name] = decodeValue(value) ?? undefined);
        carried.fields.push(description);
        carried.values.push(value);
        return;
      }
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
    if (carried.fields.length > 0) unknown?.carry(instance, outer ? undefined : id, carried);
    return instance;
  }

  function restoreCollection(savedRef: SavedRef, field: Field, owner: Ref, restoreElement: ElementRestorer): void {
    const shared = findRestored(savedRef);
    if (shared) return void (owner[field.name] = shared);
    if (!canReuse(owner[field.name]))
      owner[field.name] = new library[COLLECTION_CLASSES[field.kind as keyof typeof COLLECTION_CLASSES]]();
    const collection = owner[field.name] as Ref & Collection;
    const [id, ...items] = definitionOf(savedRef, typeOf(field));
    refs.set(id, collection);
    restored.collectionFields.set(collection, field);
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

  function restoreRoot(root: Ref): void {
    reused.add(root);
    fill(root, saved.root as SavedObject);
  }

  return { restored, restoreRoot };
}

/** Refuses a value that clients would receive as another, because its field has changed its encoding. */
function checkEncoding(value: unknown, field: string, saved: string | undefined, current: string): unknown {
  // Without the saved encoding, a number out of range may have been so before.
  const isUnchanged = saved === undefined ? (typeof value === "string") === (current === "string") : saved === current;
  if (isUnchanged || value === undefined || value === null || fitsEncoding(value, current)) return value;
  throw new Error(`the field ${field} has a ${typeof value} that its new type "${current}" cannot hold`);
}
