// The stored form of a schema state, and the lookup of its objects by id.
import type { Field } from "../internals/schema.js";
import type { Json } from "./values.js";

/** `typeId` tells classes apart that are anonymous, or share a minified name. */
export interface ClassName {
  name: string;
  typeId: number | undefined;
}

/** Release 0.1.3 did not save `primitive`. */
export type FieldDescription = [name: string, type: string, primitive?: string];

export interface SavedClass {
  /** Set if the instances are of a subclass of the declared class, or if the writer did not know the declared class. */
  subclass?: ClassName & { mayBeDeclared?: true };
  /** Set if the instances are of the declared class, and a field that shares one of them may declare a base class. */
  sharedAs?: ClassName;
  fields: FieldDescription[];
}

/**
 * A schema instance is `[id, index of its class, ...field values, properties that are not fields?]`. An array is
 * `[id, ...elements]`, a map `[id, next index, key, value, ...]`, and any other collection
 * `[id, next index, index, element, ...]`.
 */
export type SavedObject = [number, ...Json[]];

/** An object that has occurred before is only its id. */
export type SavedRef = number | SavedObject;

/** A schema instance and all that it contains. */
export interface SavedTree {
  classes: SavedClass[];
  root: SavedRef;
}

export interface SavedState extends SavedTree {
  nextId: number;
}

/** How an instance's class relates to the class that its field declares. */
export type Relation = "declared" | "subclass" | "unknown";

export const typeOf = ({ kind, child }: Field): string =>
  kind === "value" || kind === "ref" ? kind : `${kind} of ${child ? "ref" : "value"}`;

export const describeField = (field: Field): FieldDescription =>
  field.primitive ? [field.name, typeOf(field), field.primitive] : [field.name, typeOf(field)];

/** The full form of an object, at its first occurrence. */
export interface Definition {
  object: SavedObject;
  /** The type of the field that holds it, or `"ref"` for an element. */
  type: string;
  parentId: number | undefined;
  index: ObjectIndex;
}

/** The objects of a saved tree by id. It is built at the first lookup, which a tree without unknown fields never needs. */
export class ObjectIndex {
  readonly #tree: SavedTree;
  #definitions: Map<number, Definition> | undefined;

  constructor(tree: SavedTree) {
    this.#tree = tree;
  }

  get(id: number): Definition | undefined {
    if (!this.#definitions) this.#add((this.#definitions = new Map<number, Definition>()), this.#tree.root, "ref");
    return this.#definitions.get(id);
  }

  #add(definitions: Map<number, Definition>, object: SavedRef, type: string, parentId?: number): void {
    if (typeof object === "number") return;
    const [id] = object;
    definitions.set(id, { object, type, parentId, index: this });
    for (const [at, childType] of this.childrenOf(object, type))
      this.#add(definitions, object[at] as SavedRef, childType, id);
  }

  classOf(instance: SavedObject): SavedClass {
    return this.#tree.classes[instance[1] as number] as SavedClass;
  }

  /** Returns the positions at which an object holds other objects, with their types. */
  childrenOf(object: SavedObject, type: string): [at: number, type: string][] {
    const children: [number, string][] = [];
    if (type === "ref") {
      this.classOf(object).fields.forEach(([, fieldType], position) => {
        if (fieldType !== "value" && object[2 + position] !== null) children.push([2 + position, fieldType]);
      });
    } else if (type.endsWith(" of ref")) {
      const [first, step] = type === "array of ref" ? [1, 1] : [3, 2];
      for (let at = first; at < object.length; at += step) children.push([at, "ref"]);
    }
    return children;
  }
}
