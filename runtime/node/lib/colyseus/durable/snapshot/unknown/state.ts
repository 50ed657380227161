// Unknown fields of schema instances: those that a snapshot has, and this version's classes lack.
//
// Invariant: such a field is written back with the instance that it was restored with, wherever that instance is by
// then. Its value stays in its stored form, except for the objects that it shares with known fields, which the game may
// change. No id is used twice, so the objects inside it keep theirs.
import { type Field, type Ref, type TrackedState, idOf } from "../../internals/schema.js";
import type {
  Definition,
  FieldDescription,
  ObjectIndex,
  Relation,
  SavedClass,
  SavedObject,
  SavedRef,
} from "../saved-state.js";
import type { Json } from "../values.js";

/** A saved tree, and the objects that have been restored from it. */
export interface Source {
  index: ObjectIndex;
  refs: Map<number, Ref>;
  /** The field of each restored collection. */
  collectionFields: Map<Ref, Field>;
  /** How many indexes each collection skips, because clients may have seen elements that are in no snapshot. */
  idGap: number;
  /** For the tree of an instance outside the state: the state, to whose objects it may refer. */
  outer: Source | undefined;
}

/** The unknown fields of one instance. */
export interface CarriedFields {
  /** All instances of a class that carry the same fields share this array. */
  fields: FieldDescription[];
  values: Json[];
  source: Source;
}

/** The snapshot that is being written. */
export interface Writer {
  /** Whether the object with this id must be written in full, which is true only once. */
  isFirst(id: number): boolean;
  /** Returns the index of a class. `describe` is called once for each key and relation. */
  classIndex(key: object, relation: Relation, describe: () => SavedClass): number;
  saveInstance(instance: Ref, relation: Relation): SavedRef;
  saveCollection(collection: Ref, field: Field): SavedRef;
}

export class UnknownState {
  readonly #carried = new WeakMap<Ref, CarriedFields & { id: number | undefined }>();
  /** By class and JSON text. */
  readonly #fieldLists = new Map<object, Map<string, FieldDescription[]>>();
  readonly #spareIds = new WeakMap<Ref, number>();

  get isEmpty(): boolean {
    return this.#fieldLists.size === 0;
  }

  /** `id` is the instance's id if it is in the state. */
  carry(instance: Ref, id: number | undefined, { fields, values, source }: CarriedFields): void {
    const lists = this.#fieldLists.get(instance.constructor) ?? new Map<string, FieldDescription[]>();
    const text = JSON.stringify(fields);
    const shared = lists.get(text) ?? fields;
    this.#fieldLists.set(instance.constructor, lists.set(text, shared));
    this.#carried.set(instance, { id, fields: shared, values, source });
  }

  fieldsOf(instance: Ref): CarriedFields | undefined {
    const carried = this.#carried.get(instance);
    if (!carried) return undefined;
    carried.id ??= idOf(instance);
    // An instance loses its id when a pool recycles it, and is then another object of the game.
    return carried.id === idOf(instance) ? carried : undefined;
  }

  /** Returns an id also for an object that was never in the state. */
  idOf(ref: Ref, state: TrackedState): number {
    const id = (idOf(ref) as number | undefined) ?? this.#spareIds.get(ref);
    if (id !== undefined) return id;
    const spare = state.reserveId();
    this.#spareIds.set(ref, spare);
    return spare;
  }
}

/** Returns the values of an instance's unknown fields, for a new snapshot. */
export function saveCarriedFields({ fields, values, source }: CarriedFields, writer: Writer): Json[] {
  return fields.map(([, type], position) => {
    const value = values[position] ?? null;
    return type === "value" || value === null ? value : saveObject(value as SavedRef, source, writer);
  });
}

function saveObject(occurrence: SavedRef, from: Source, writer: Writer): SavedRef {
  const id = typeof occurrence === "number" ? occurrence : occurrence[0];
  const source = from.index.get(id) ? from : (from.outer ?? from);
  const { object, type, index } = source.index.get(id) as Definition;
  const savedClass = type === "ref" ? index.classOf(object) : undefined;
  const relation = savedClass ? relationOf(savedClass, occurrence === object) : "declared";
  const { refs, collectionFields, outer } = source.refs.has(id) ? source : (source.outer ?? source);
  const ref = refs.get(id);
  // The stored form takes the place of an object of the state that a pool has recycled.
  if (ref && (outer || idOf(ref) === id))
    return savedClass
      ? writer.saveInstance(ref, relation)
      : writer.saveCollection(ref, collectionFields.get(ref) as Field);
  if (!writer.isFirst(id)) return id;
  const copy: SavedObject = [...object];
  if (savedClass) copy[1] = writer.classIndex(savedClass, relation, () => withRelation(savedClass, relation));
  else if (!type.startsWith("array ")) copy[1] = (object[1] as number) + source.idGap;
  for (const [at] of index.childrenOf(object, type)) copy[at] = saveObject(object[at] as SavedRef, source, writer);
  return copy;
}

/** A saved class describes the field that holds an instance's definition, which may not be the first in a new snapshot. */
function relationOf({ subclass, sharedAs }: SavedClass, isDefinition: boolean): Relation {
  if (!subclass) return isDefinition || !sharedAs ? "declared" : "unknown";
  return isDefinition && !subclass.mayBeDeclared ? "subclass" : "unknown";
}

function withRelation(savedClass: SavedClass, relation: Relation): SavedClass {
  const name = savedClass.subclass ?? savedClass.sharedAs;
  if (!name || relation !== "unknown") return savedClass;
  return { subclass: { ...name, mayBeDeclared: true }, fields: savedClass.fields };
}
