// Unknown fields: the parts of a snapshot that this version of the game lacks, because a later one has added them.
//
// Invariant: unless the process has a higher `snapshotVersion` than the snapshot, a restore drops no field. The room
// writes each into its own snapshots, or else the snapshot is unreadable and waits for a process that knows the field.
import type { View } from "../../internals/schema.js";
import type { DetachedLink, SavedField } from "../fields.js";
import type { UnknownCache } from "./cache.js";
import { UnknownState } from "./state.js";
import type { UnknownView } from "./views.js";

/** The id of an object inside an unknown field of the state, or a copy of one outside the state with decoded values. */
type UnknownContent = { id: number } | (Omit<DetachedLink, "values"> & { values: unknown });

/** What the game's own values hold in place of a schema object that this version cannot create. */
export class UnknownObject {
  readonly #content: UnknownContent;

  constructor(content: UnknownContent) {
    this.#content = content;
  }

  get content(): UnknownContent {
    return this.#content;
  }
}

/** All that one run of a room carries. A room without unknown fields has none of this. */
export class UnknownFields {
  readonly state = new UnknownState();
  readonly views = new WeakMap<View, UnknownView>();
  /** The cache's unknown properties, or the whole cache for a version without `onCacheRoom`. */
  cache: Pick<UnknownCache, "mergeInto"> | undefined;
  /** The names in the option `fields`. */
  readonly #listed: readonly string[];
  /** For the room and for schema instances, the restored properties that `fields` does not list. */
  readonly #unlisted = new WeakMap<object, Set<string>>();
  #hasUnlisted = false;
  /** The saved properties of objects inside unknown fields. */
  readonly #ownedByUnknown: SavedField[] = [];

  constructor(listed: readonly string[]) {
    this.#listed = listed;
  }

  get isEmpty(): boolean {
    return this.state.isEmpty && !this.cache && !this.#hasUnlisted;
  }

  /** Notes a property that has been restored on the room or on a schema instance. */
  carryProperty(owner: object, name: string): void {
    if (this.#listed.includes(name)) return;
    this.#unlisted.set(owner, (this.#unlisted.get(owner) ?? new Set<string>()).add(name));
    this.#hasUnlisted = true;
  }

  /** Notes the restored `fields`. */
  carryProperties(room: object, saved: SavedField[]): void {
    for (const field of saved) {
      const [name, , owner] = field;
      if (owner instanceof UnknownObject) this.#ownedByUnknown.push(field);
      else if (field.length === 2 || owner) this.carryProperty(owner ?? room, name);
    }
  }

  unlistedOf(owner: object): ReadonlySet<string> | undefined {
    return this.#unlisted.get(owner);
  }

  get ownedByUnknown(): readonly SavedField[] {
    return this.#ownedByUnknown;
  }
}
