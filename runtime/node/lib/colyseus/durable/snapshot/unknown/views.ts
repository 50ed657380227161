// What a view shows of unknown fields: the objects inside them, and their tags.
//
// Invariant: a view keeps that only while it shows the known object that has the field, so that this version can still
// take a secret away from a player.
import { type HiddenFields, type Ref, type View, type ViewEntry, fieldsOf, idOf } from "../../internals/schema.js";
import type { Source } from "./state.js";

export interface SavedView {
  entries: ViewEntry[];
  /** The ids of the `items` of an iterable view. */
  items?: number[];
  hidden?: HiddenFields[];
}

/** The part of a saved view that this version would not save again. */
export class UnknownView {
  readonly #view: View;
  /** Each with the known object that must stay in the view, if the view had one that contains it. */
  readonly #objects: [entry: ViewEntry, owner: Ref | undefined][] = [];
  /** By the id of a known object, its unknown tags and open fields. */
  readonly #fields = new Map<number, { ref: Ref; tags: number; openFields: string[] }>();
  readonly #items: number[];
  readonly #hidden: HiddenFields[];

  constructor(view: View, { entries, items = [], hidden = [] }: SavedView, { refs, index }: Source) {
    this.#view = view;
    const unknownNames = (ref: Ref | undefined, names: string[]): string[] =>
      names.filter((name) => !ref || !fieldsOf(ref.constructor).some((field) => field.name === name));
    for (const entry of entries) {
      const [id, tags, , ...openFields] = entry;
      const ref = refs.get(id);
      if (ref) {
        const unknownTags = fieldsOf(ref.constructor).reduce((bits, field) => bits & ~field.tags, tags);
        const names = unknownNames(ref, openFields);
        if (unknownTags !== 0 || names.length > 0) this.#fields.set(id, { ref, tags: unknownTags, openFields: names });
      } else if (index.get(id)) {
        let ownerId = id;
        while (!refs.has(ownerId)) ownerId = index.get(ownerId)?.parentId as number;
        const owner = refs.get(ownerId) as Ref;
        this.#objects.push([entry, view.has(owner) ? owner : undefined]);
      }
    }
    this.#items = items.filter((id) => !refs.has(id));
    this.#hidden = hidden
      .map(([id, ...names]): HiddenFields => [id, ...unknownNames(refs.get(id), names)])
      .filter(({ length }) => length > 1);
  }

  /** Adds the unknown part to what this version has saved of the view. */
  mergeInto({ entries, items, hidden = [] }: SavedView): SavedView {
    const view = this.#view;
    const objects = this.#objects.flatMap(([entry, owner]) => (!owner || view.has(owner) ? [entry] : []));
    const shown = new Set(objects.map(([id]) => id));
    const known = entries.map((entry): ViewEntry => {
      const [id, tags, isSubscribed, ...openFields] = entry;
      const unknown = this.#fields.get(id);
      if (!unknown || idOf(unknown.ref) !== id) return entry;
      let allTags = tags;
      for (let bits = unknown.tags; bits !== 0; bits &= bits - 1)
        if (view.hasTag(unknown.ref, bits & -bits)) allTags |= bits & -bits;
      return [id, allTags, isSubscribed, ...openFields, ...unknown.openFields];
    });
    return {
      entries: [...known, ...objects],
      hidden: [...hidden, ...this.#hidden],
      ...(items && { items: [...items, ...this.#items.filter((id) => shown.has(id))] }),
    };
  }
}
