// An in-memory index of the room listings, so that matchmaking neither reads nor parses the whole hash for each player.
//
// A watch keeps it current. An event only names the listing to read again, so a late event never restores an old value.
import { EventEmitter } from "node:events";

import type { HeadcountError } from "../../errors.js";
import { fastPaths } from "../../native/index.js";
import type { Ending, Presence } from "../../data/presence.js";
import { type Listing, ROOMS_KEY, keyOf, parseListing } from "./listing.js";
import { type Conditions, field } from "./query.js";
import { warn } from "../warnings.js";
import { sleep } from "../../timers.js";

/** How long a query waits for watch events that are still queued, before it reads the whole hash instead. */
const CATCH_UP = { attempts: 5, intervalMs: 1 };

/** The delay from a gap in the watch to reading the whole hash. A burst of changes causes many gaps, which share one read. */
const RELOAD_DELAY_MS = 50;

/** How many fields get a secondary index. Conditions on further fields are checked room by room. */
const MAX_INDEXED_FIELDS = 32;

/** A listing with its JSON text. Callers share `room`, and must not mutate it. */
export interface IndexEntry {
  text: string;
  room: Listing;
}

interface IndexEvents {
  added: [room: Listing];
  removed: [room: Listing];
  /** A listing was added, updated or removed. It precedes the other two events. */
  changed: [room: Listing];
}

export class ListingIndex extends EventEmitter<IndexEvents> {
  readonly #presence: Presence;
  readonly #entries = new Map<string, IndexEntry>();
  /** Secondary indexes, for the fields that queries have used. */
  readonly #byField = new Map<string, FieldIndex>();
  /** The fields of the hash that are not valid listings. */
  readonly #invalid = new Set<string>();
  #watch?: Ending;
  #isReloadScheduled = false;
  #catchingUp: Promise<void> | undefined;

  private constructor(presence: Presence) {
    super();
    this.#presence = presence;
  }

  static async open(presence: Presence): Promise<ListingIndex> {
    const index = new ListingIndex(presence);
    index.#watch = await presence.watch(ROOMS_KEY, (change) => void index.#onChange(change.field), {
      gap: () => void index.#onChange(null),
    });
    await index.#reload();
    return index;
  }

  close(): void {
    this.#watch?.end();
  }

  /** Returns a listing as of the last watch event. */
  peek(roomId: string): Listing | undefined {
    return this.#entries.get(keyOf(roomId))?.room;
  }

  /** Reads a listing from the node, and updates the index with it. */
  read(roomId: string): IndexEntry | undefined {
    const key = keyOf(roomId);
    this.#store(key, fastPaths.hget(this.#presence.handle, ROOMS_KEY, key));
    return this.#entries.get(key);
  }

  /**
   * Returns the listings that satisfy the most selective of the conditions.
   *
   * The node acknowledges a new listing before the watch reports it, and missing that listing would create a second
   * room, so the index first catches up if its size differs from that of the hash.
   */
  async candidates(conditions: Conditions): Promise<Iterable<IndexEntry>> {
    if (!(await this.#hasSameSize()))
      await (this.#catchingUp ??= this.#catchUp().finally(() => (this.#catchingUp = undefined)));
    let fewest: ReadonlyMap<string, IndexEntry> = this.#entries;
    for (const [name, value] of Object.entries(conditions)) {
      const entries = this.#fieldIndex(name)?.get(value);
      if (entries && entries.size < fewest.size) fewest = entries;
    }
    return fewest.values();
  }

  #fieldIndex(name: string): FieldIndex | undefined {
    let index = this.#byField.get(name);
    if (index || this.#byField.size >= MAX_INDEXED_FIELDS) return index;
    index = new FieldIndex(name);
    for (const [roomId, entry] of this.#entries) index.replace(roomId, undefined, entry);
    this.#byField.set(name, index);
    return index;
  }

  async #hasSameSize(): Promise<boolean> {
    return (await this.#presence.hlen(ROOMS_KEY)) === this.#entries.size + this.#invalid.size;
  }

  async #catchUp(): Promise<void> {
    for (let attempt = 0; attempt < CATCH_UP.attempts; attempt++) {
      await sleep(CATCH_UP.intervalMs);
      if (await this.#hasSameSize()) return;
    }
    await this.#reload();
  }

  /** Handles a change to one listing or, for `null`, to any number of them. */
  async #onChange(roomId: string | null): Promise<void> {
    try {
      if (roomId !== null) {
        this.read(roomId);
      } else if (!this.#isReloadScheduled) {
        this.#isReloadScheduled = true;
        await sleep(RELOAD_DELAY_MS, undefined, { ref: false });
        this.#isReloadScheduled = false;
        await this.#reload();
      }
    } catch (error) {
      if ((error as HeadcountError).code !== "CLOSED")
        warn("could not read the room listings; matchmaking may use outdated ones", error);
    }
  }

  async #reload(): Promise<void> {
    const texts = await this.#presence.hgetall(ROOMS_KEY);
    for (const roomId of [...this.#entries.keys(), ...this.#invalid]) if (!(roomId in texts)) this.#store(roomId, null);
    for (const [roomId, text] of Object.entries(texts)) this.#store(roomId, text);
  }

  #store(roomId: string, text: string | null): void {
    const previous = this.#entries.get(roomId);
    if (previous?.text === text) return;
    if (text === null) this.#invalid.delete(roomId);
    const entry = text === null ? undefined : this.#parse(roomId, text);
    if (entry) this.#entries.set(roomId, entry);
    else this.#entries.delete(roomId);
    for (const index of this.#byField.values()) index.replace(roomId, previous, entry);
    const changed = entry ?? previous;
    if (changed) this.emit("changed", changed.room);
    if (entry && !previous) this.emit("added", entry.room);
    if (previous && !entry) this.emit("removed", previous.room);
  }

  #parse(roomId: string, text: string): IndexEntry | undefined {
    try {
      const room = parseListing(text);
      this.#invalid.delete(roomId);
      return { text, room };
    } catch (error) {
      if (!this.#invalid.has(roomId))
        warn(`ignoring the field ${roomId} of ${ROOMS_KEY}, which is not a room listing`, error);
      this.#invalid.add(roomId);
      return undefined;
    }
  }
}

/** The listings by their value of one field, and then by room id. */
class FieldIndex {
  readonly #name: string;
  readonly #byValue = new Map<unknown, Map<string, IndexEntry>>();

  constructor(name: string) {
    this.#name = name;
  }

  get(value: unknown): ReadonlyMap<string, IndexEntry> {
    return this.#byValue.get(value) ?? new Map();
  }

  /** A room whose value is unchanged keeps its position, so that matchmaking fills one room before the next. */
  replace(roomId: string, previous: IndexEntry | undefined, next: IndexEntry | undefined): void {
    const value = next && field(next.room, this.#name);
    const previousValue = previous && field(previous.room, this.#name);
    if (previous && (!next || value !== previousValue)) {
      const entries = this.#byValue.get(previousValue);
      entries?.delete(roomId);
      if (entries?.size === 0) this.#byValue.delete(previousValue);
    }
    if (next) this.#byValue.set(value, (this.#byValue.get(value) ?? new Map<string, IndexEntry>()).set(roomId, next));
  }
}
