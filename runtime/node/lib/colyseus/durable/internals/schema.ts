// Everything that durable rooms use of `@colyseus/schema` beyond its documented API.
import { createHash } from "node:crypto";
import { pathToFileURL } from "node:url";

import { loadPeer, peerVersion, resolvePeer } from "../../peers.js";
import { FRAME } from "./core.js";

export const OPERATION = { CLEAR: 10, DELETE: 64, ADD: 128, DELETE_AND_ADD: 192 };
export const MARKER = { SWITCH_TO_STRUCTURE: 255, TYPE_ID: 213 };

/** A schema instance or a collection. */
export type Ref = Record<string | symbol, unknown>;
export type SchemaClass = (new () => Ref) & { initialize(instance: object): void };

export interface Field {
  name: string;
  index: number;
  /** `"value"`, `"ref"`, or the kind of a collection, such as `"map"`. */
  kind: string;
  /** The declared class of a `"ref"`, or of a collection's elements unless they are primitive. */
  child: SchemaClass | undefined;
  /** The encoding of a `"value"` or of primitive elements, such as `"int8"`. For a quantized number, it is JSON. */
  primitive: string | undefined;
  /** Whether it has `@view`. */
  isFiltered: boolean;
  /** The bits of its `@view(tag)`. */
  tags: number;
}

export interface Tree {
  ref: Ref;
  isFiltered: boolean;
  isStreamCollection?: boolean;
  parent?: Ref;
}

export interface Encoder {
  hasChanges: boolean;
  hasUnreliableChanges?: boolean;
  context: { schemas: Map<SchemaClass, number> };
  root: { nextUniqueId: number; changeTrees: Record<number, Tree>; refCount: Record<number, number> };
  discardChanges(): void;
}

export interface View {
  iterable: boolean;
  items?: Ref[];
  /** By object id and index, the operations of its next patch. Version 4 has plain objects. */
  changes: Map<number, Map<unknown, number> | Record<number, number>>;
  has(ref: Ref): boolean;
  hasTag(ref: Ref, tag: number): boolean;
  add(ref: Ref): unknown;
  // Version 5.
  subscribe(ref: Ref): unknown;
  isSubscribed?(tree: Tree): boolean;
  markVisible(tree: Tree): void;
  addTag(tree: Tree, tags: number): void;
  _bindRoot(root: Encoder["root"]): void;
  _setSubscribed(tree: Tree): void;
  // Later releases of version 5.
  isFieldOpen?(tree: Tree, index: number): boolean;
  _openField?(tree: Tree, index: number): void;
  // Version 4.
  visible?: WeakSet<Tree>;
  tags?: WeakMap<Tree, number>;
}

/**
 * What a view has of one object: its id, its tag bits, 1 if it is a collection that the view subscribes to, and the
 * names of its open fields. Those have a tag that the view lacks, but lead to an object that was added to it.
 */
export type ViewEntry = [id: number, tags: number, isSubscribed: 0 | 1, ...openFields: string[]];

/** An object's id, and the names of the fields that were removed from a view. */
export type HiddenFields = [id: number, ...names: string[]];

export interface SchemaLibrary extends Record<
  `${"Map" | "Array" | "Set" | "Collection" | "Stream"}Schema`,
  new () => Ref
> {
  Schema: SchemaClass;
  StateView: new (iterable: boolean) => View;
  $changes: string | symbol;
  $refId: string | symbol;
  encode: Record<
    string,
    ((bytes: number[] | Uint8Array, value: unknown, cursor: { offset: number }) => void) | undefined
  >;
  decode: Record<string, ((bytes: Uint8Array, cursor: { offset: number }) => unknown) | undefined>;
}

let required: SchemaLibrary | undefined;
let isVersion4: boolean | undefined;

/** The library's CommonJS build, whose property keys are also those of its ES module build. */
export const library = (): SchemaLibrary => (required ??= loadPeer("@colyseus/schema") as SchemaLibrary);

/**
 * Whether a client numbers the elements of a set or a `CollectionSchema` with a counter of its own, as in version 4. It
 * then deletes the right elements only if the server's indexes had no gaps when that counter was 0.
 */
export const needsDenseIndexes = (): boolean => (isVersion4 ??= peerVersion("@colyseus/schema").startsWith("4."));

/** Returns the build of the library that a state was made with. */
export async function libraryOf(state: unknown): Promise<SchemaLibrary> {
  if (state instanceof library().Schema) return library();
  const url = pathToFileURL(resolvePeer("@colyseus/schema").replace(/\.cjs$/, ".mjs"));
  return (await import(url.href)) as SchemaLibrary;
}

const treeOf = (ref: Ref): Tree => ref[library().$changes] as Tree;
export const idOf = (ref: Ref): number => ref[library().$refId] as number;
export const isRef = (value: object): value is Ref => library().$changes in value;
export const isView = (value: object): value is View => "hasTag" in value && "changes" in value && "iterable" in value;

const isVisible = (ref: Ref, view: View | undefined): boolean => !treeOf(ref).isFiltered || view?.has(ref) === true;

function encodePrimitive(value: unknown, primitive: string): number[] {
  const bytes: number[] = [];
  library().encode[primitive]?.(bytes, value, { offset: 0 });
  return bytes;
}

const encodeNumber = (value: number): number[] => encodePrimitive(value, "number");

/** Whether a client would receive a value as it is, or for a floating-point encoding nearly so. */
export function fitsEncoding(value: unknown, primitive: string): boolean {
  const [encode, decode] = [library().encode[primitive], library().decode[primitive]];
  if (primitive === "string") return typeof value === "string";
  if (/^(number|float)/.test(primitive) || !encode || !decode) return typeof value === "number";
  const bytes = new Uint8Array(16);
  try {
    encode(bytes, value, { offset: 0 });
    return decode(bytes, { offset: 0 }) === value;
  } catch {
    return false;
  }
}

const fieldCache = new WeakMap<object, Field[]>();

/** Returns a schema class's fields, without deprecated ones, or none for a collection's class. */
export function fieldsOf(schemaClass: object): Field[] {
  let fields = fieldCache.get(schemaClass);
  if (fields) return fields;
  fieldCache.set(schemaClass, (fields = []));
  const metadata = (schemaClass as Ref)[(Symbol as unknown as { metadata: symbol }).metadata] as
    Record<string, { name: string; type: unknown; tag?: number; deprecated?: boolean }> | undefined;
  for (const index in metadata) {
    const { name, type, tag, deprecated } = metadata[index] as NonNullable<(typeof metadata)[string]>;
    const [kind, child] =
      typeof type === "function"
        ? ["ref", type]
        : typeof type === "string"
          ? ["value"]
          : (Object.entries(type as object)[0] as [string, unknown]);
    const isPrimitive = typeof child !== "function";
    const encoding = child ?? type;
    const primitive = !isPrimitive ? undefined : typeof encoding === "string" ? encoding : JSON.stringify(encoding);
    if (!deprecated)
      fields.push({
        name,
        index: Number(index),
        kind: kind === "quantized" ? "value" : kind,
        child: isPrimitive ? undefined : (child as SchemaClass),
        primitive,
        isFiltered: tag !== undefined,
        tags: Math.max(tag ?? 0, 0),
      });
  }
  return fields;
}

const layoutCache = new WeakMap<object, string>();

/** Returns a digest of all that a client must know to decode a class and the classes that it can contain. */
export function layoutOf(root: object, classes = new Map([[root, 0]])): string {
  let layout = layoutCache.get(root);
  if (layout !== undefined) return layout;
  const describe = ({ index, name, kind, child, primitive }: Field): unknown[] => [
    index,
    name,
    kind,
    child ? classes.get(child) : primitive,
  ];
  const description = [
    needsDenseIndexes(),
    classes.get(root),
    ...[...classes].map(([schemaClass, id]) => [id, fieldsOf(schemaClass).map(describe)]),
  ];
  layoutCache.set(
    root,
    (layout = createHash("sha256").update(JSON.stringify(description)).digest("base64url").slice(0, 12)),
  );
  return layout;
}

/** Creates an instance. If its constructor needs arguments, the instance is created without it. */
export function instantiate(schemaClass: SchemaClass): Ref {
  try {
    return new schemaClass();
  } catch {
    const instance = Object.create(schemaClass.prototype as object) as Ref;
    schemaClass.initialize(instance);
    return instance;
  }
}

/** The index that a collection other than an array gives its next element. Patches identify elements by that index. */
export const nextIndex = {
  get(collection: Ref): number {
    const [counter, name] = indexCounter(collection);
    return (counter[name] as number | undefined) ?? 0;
  },
  set(collection: Ref, index: number): void {
    const [counter, name] = indexCounter(collection);
    counter[name] = index;
  },
};

function indexCounter(collection: Ref): [counter: Ref, name: string] {
  // A map of version 4 has no journal. It needs none here, because its clients forget their indexes with `clearPatch`.
  if ("keys" in collection && "set" in collection) return [(collection.journal as Ref | undefined) ?? {}, "nextIndex"];
  return [collection, "$nextPosition" in collection ? "$nextPosition" : "$refId"];
}

/** A set or a `CollectionSchema`. */
interface IndexedCollection extends Iterable<unknown> {
  size: number;
  entries(): Iterable<[index: number, element: unknown]>;
  add(element: unknown): unknown;
  clear(): void;
}

/** The value of the clients' counter for each collection, as of the last patch. */
const countedIndexes = new WeakMap<object, number>();

/** For each view, the fields that it has ever lost. Its client keeps their values if it misses that patch. */
const removedFields = new WeakMap<View, WeakMap<Ref, Set<string>>>();

function noteRemoval(view: View, ref: Ref, name: string): void {
  const byRef = removedFields.get(view) ?? new WeakMap<Ref, Set<string>>();
  removedFields.set(view, byRef.set(ref, (byRef.get(ref) ?? new Set<string>()).add(name)));
}

const isOpen = (view: View, ref: Ref, { index }: Field): boolean => view.isFieldOpen?.(treeOf(ref), index) === true;

/** Whether a field was removed from a view, and has not been added again. */
const isHidden = (view: View, ref: Ref, field: Field): boolean =>
  field.isFiltered &&
  removedFields.get(view)?.get(ref)?.has(field.name) === true &&
  !(field.tags === 0 ? view.has(ref) : view.hasTag(ref, field.tags) || isOpen(view, ref, field));

const hasIndexCounter = ({ kind }: Field): boolean => needsDenseIndexes() && (kind === "set" || kind === "collection");

/** A room's schema state, with the ids by which clients know its objects. */
export class TrackedState {
  readonly root: Ref;
  readonly #encoder: Encoder;

  constructor(root: Ref, encoder: Encoder) {
    this.root = root;
    this.#encoder = encoder;
  }

  get nextId(): number {
    return this.#encoder.root.nextUniqueId;
  }

  /** Returns an id that no object of the state will get. */
  reserveId(): number {
    return this.#encoder.root.nextUniqueId++;
  }

  /** All schema classes that the state can contain, with their type ids. */
  get classes(): Map<SchemaClass, number> {
    return this.#encoder.context.schemas;
  }

  refs(): Ref[] {
    return Object.values(this.#encoder.root.changeTrees).map(({ ref }) => ref);
  }

  contains(ref: Ref): boolean {
    return this.#encoder.root.changeTrees[idOf(ref)] === treeOf(ref);
  }

  /** Runs `fill`, and then gives each object the id that it returns for it. All others get ids from `nextId` on. */
  rebuild(nextId: number, fill: () => Map<number, Ref>): void {
    const { root } = this.#encoder;
    const before = Object.values(root.changeTrees);
    const ids = new Map([...fill()].map(([id, ref]) => [treeOf(ref), id]));
    this.#encoder.discardChanges();
    const { changeTrees } = root;
    // Later releases of version 5 keep each count in its tree, and have only a getter here.
    const refCount = Object.hasOwn(root, "refCount") ? root.refCount : undefined;
    root.changeTrees = {};
    if (refCount) root.refCount = {};
    root.nextUniqueId = nextId;
    // The game may still hold objects that `fill` has removed, and add them again.
    for (const tree of new Set([...before, ...Object.values(changeTrees)])) {
      const oldId = idOf(tree.ref);
      const id = ids.get(tree) ?? root.nextUniqueId++;
      tree.ref[library().$refId] = id;
      if (refCount) root.refCount[id] = refCount[oldId] ?? 0;
      if (changeTrees[oldId]) root.changeTrees[id] = tree;
    }
  }

  saveView(view: View, refs: Ref[]): ViewEntry[] {
    const entries: ViewEntry[] = [];
    for (const ref of refs) {
      if (!view.has(ref)) continue;
      let tags = 0;
      const openFields: string[] = [];
      for (const field of fieldsOf(ref.constructor)) {
        if (field.tags !== 0 && isOpen(view, ref, field)) openFields.push(field.name);
        for (let bits = field.tags; bits !== 0; bits &= bits - 1)
          if (view.hasTag(ref, bits & -bits)) tags |= bits & -bits;
      }
      entries.push([idOf(ref), tags, view.isSubscribed?.(treeOf(ref)) ? 1 : 0, ...openFields]);
    }
    return entries;
  }

  /** Shows exactly one object. `view.add` would also show its children, which may be other players' secrets. */
  showInView(view: View, ref: Ref, [, tags, isSubscribed, ...openFields]: ViewEntry): void {
    const tree = treeOf(ref);
    if (view.visible) {
      view.visible.add(tree);
      if (tags !== 0) (view.tags ??= new WeakMap()).set(tree, tags);
      return;
    }
    view._bindRoot(this.#encoder.root);
    // A stream must record which elements it has sent, in order to send their removal.
    if (isSubscribed && tree.isStreamCollection) view.subscribe(ref);
    else if (tree.parent && treeOf(tree.parent).isStreamCollection) view.add(ref);
    else view.markVisible(tree);
    if (tags !== 0) view.addTag(tree, tags);
    if (isSubscribed) view._setSubscribed(tree);
    for (const { name, index } of fieldsOf(ref.constructor))
      if (openFields.includes(name)) view._openField?.(tree, index);
  }

  /** Must be called before a view's changes are sent or discarded. */
  noteHiddenFields(view: View): void {
    for (const [id, changes] of view.changes) {
      const ref = this.#encoder.root.changeTrees[id]?.ref;
      if (!ref) continue;
      for (const { name, index } of fieldsOf(ref.constructor))
        if ((changes instanceof Map ? changes.get(index) : changes[index]) === OPERATION.DELETE)
          noteRemoval(view, ref, name);
    }
  }

  saveHiddenFields(view: View, refs: Ref[]): HiddenFields[] {
    this.noteHiddenFields(view);
    if (!removedFields.has(view)) return [];
    const namesIn = (ref: Ref): string[] =>
      fieldsOf(ref.constructor)
        .filter((field) => isHidden(view, ref, field))
        .map(({ name }) => name);
    return refs.map((ref): HiddenFields => [idOf(ref), ...namesIn(ref)]).filter(({ length }) => length > 1);
  }

  restoreHiddenFields(view: View, saved: HiddenFields[]): void {
    for (const [id, ...names] of saved) {
      const ref = this.#encoder.root.changeTrees[id]?.ref;
      if (ref) for (const name of names) noteRemoval(view, ref, name);
    }
  }

  /** Builds a patch that unsets each field that is empty or hidden. A full state omits those, so a client would keep its own. */
  unsetPatch(view: View | undefined): Uint8Array | undefined {
    const isUnset = (ref: Ref, field: Field): boolean =>
      (ref[field.name] ?? null) === null || (view !== undefined && isHidden(view, ref, field));
    const operations = (ref: Ref): number[] =>
      fieldsOf(ref.constructor)
        .filter((field) => isUnset(ref, field))
        .map(({ index }) => OPERATION.DELETE | index);
    return this.#patch(
      this.refs().map((ref) => [ref, operations(ref)]),
      view,
    );
  }

  /**
   * Builds a patch that empties the outermost collections, for clients that merge a full state into their own. It first
   * assigns each object to its field, because a client may have no state yet, or may have missed that assignment.
   */
  clearPatch(view: View | undefined): Uint8Array | undefined {
    const changes: [Ref, number[]][] = [];
    const schemas = new Set([this.root]);
    for (const ref of schemas) {
      for (const field of fieldsOf(ref.constructor)) {
        const { name, index, kind, child } = field;
        const value = ref[name] as Ref | undefined;
        if (kind === "value" || !value || !isVisible(value, view)) continue;
        const assignment = [OPERATION.ADD | index, ...encodeNumber(idOf(value))];
        if (kind === "ref" && value.constructor !== child)
          assignment.push(MARKER.TYPE_ID, ...encodeNumber(this.classes.get(value.constructor as SchemaClass) ?? 0));
        changes.push([ref, assignment]);
        if (kind === "ref") schemas.add(value);
        else changes.push(...this.#emptying(ref, field));
      }
    }
    return this.#patch(changes, view);
  }

  /** Returns the operations that empty a collection, and reset a client's counter for it if there is one. */
  #emptying(owner: Ref, field: Field): [Ref, number[]][] {
    const collection = owner[field.name] as Ref;
    const clearing: [Ref, number[]] = [collection, [OPERATION.CLEAR]];
    if (!hasIndexCounter(field)) return [clearing];
    // An unknown id gives the field a new collection. Its own id then keeps that, and the client's callbacks.
    const assign = (id: number): number[] => [OPERATION.DELETE_AND_ADD | field.index, ...encodeNumber(id)];
    return [clearing, [owner, [...assign(this.reserveId()), ...assign(idOf(collection))]]];
  }

  /** Whether any of the state's classes has a collection that needs dense indexes. */
  get hasIndexCounters(): boolean {
    return (
      needsDenseIndexes() && [...this.classes.keys()].some((schemaClass) => fieldsOf(schemaClass).some(hasIndexCounter))
    );
  }

  /** The fields that clients cannot decode in any room: version 4 sends a new element of a set before the set's change. */
  get undecodableFields(): string[] {
    return [...this.classes.keys()].flatMap((owner) =>
      fieldsOf(owner).flatMap((field) =>
        field.child && hasIndexCounter(field) ? [`${owner.name}.${field.name}`] : [],
      ),
    );
  }

  /**
   * Renumbers the collections that need dense indexes, if they have a gap that a client would miscount: any for a new
   * client, and otherwise one that an element has left before it was ever sent. Returns a function that builds the patch
   * for a client that already has the state. That replaces the state's own changes, so it must have none at first.
   */
  closeIndexGaps(hasNewClient: boolean): (view: View | undefined) => Uint8Array | undefined {
    const refills: [collection: Ref, changes: [Ref, number[]][]][] = [];
    for (const owner of this.refs()) {
      for (const field of fieldsOf(owner.constructor).filter((each) => hasIndexCounter(each) && !each.child)) {
        const collection = owner[field.name] as (Ref & IndexedCollection) | undefined;
        if (!collection) continue;
        const counted = hasNewClient ? 0 : (countedIndexes.get(collection) ?? 0);
        const hasGap =
          [...collection.entries()].filter(([index]) => index >= counted).length < nextIndex.get(collection) - counted;
        countedIndexes.set(collection, hasGap ? collection.size : nextIndex.get(collection));
        if (!hasGap) continue;
        const elements = [...collection];
        collection.clear();
        nextIndex.set(collection, 0);
        for (const element of elements) collection.add(element);
        const additions = elements.flatMap((element, index) => [
          OPERATION.ADD,
          ...encodeNumber(index),
          ...encodePrimitive(element, field.primitive as string),
        ]);
        refills.push([collection, [...this.#emptying(owner, field), [collection, additions]]]);
      }
    }
    return (view) =>
      this.#patch(
        refills.flatMap(([collection, changes]) => (isVisible(collection, view) ? changes : [])),
        view,
      );
  }

  #patch(changes: [Ref, number[]][], view: View | undefined): Uint8Array | undefined {
    const parts = [[FRAME.ROOM_STATE_PATCH]];
    for (const [ref, operations] of changes) {
      if (operations.length > 0 && isVisible(ref, view))
        parts.push([MARKER.SWITCH_TO_STRUCTURE, ...encodeNumber(idOf(ref))], operations);
    }
    return parts.length > 1 ? Uint8Array.from(parts.flat()) : undefined;
  }
}
