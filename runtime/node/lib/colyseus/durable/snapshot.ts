// A room's snapshot: the stored format, and how it is taken from a room and applied to another.
import { warn } from "../warnings.js";
import { type Matchmaking, type Ref, type Room, type RoomAdapter, type TrackedState, type View, type ViewEntry, idOf, isRef, isView, libraryOf } from "./internals.js";
import { type SavedState, restoreState, saveState } from "./state.js";
import { type Json, decodeValue, encodeValue } from "./values.js";

const VERSION = 1;

/**
 * How many object ids are skipped after a crash, because clients may have seen objects that are in no snapshot. A room
 * takes an early snapshot when it has used half as many.
 */
export const ID_GAP = 100_000;

/** How much JSON the seats of players who have not joined yet may add to a snapshot, in bytes. */
const MAX_RESERVATION_BYTES = 256 * 1024;

/** How deeply a reservation is nested in `Matchmaking`. */
const RESERVATION_DEPTH = 2;

/** The kinds of values that have been reported as lost, for each room name and part of `Details`. */
const reportedLosses = new Set<string>();

/** A link to an object in the state, or to one of the snapshot's views. */
type Link = { id: number } | { view: number };

interface SavedView {
  entries: ViewEntry[];
  /** The ids of the `items` of an iterable view. */
  items?: number[];
}

export interface Snapshot {
  version: number;
  /** Whether the room stopped with this snapshot, so that no client has seen anything newer. */
  isFinal: boolean;
  elapsedTime: number;
  /** The encoded options of `onCreate`. */
  options: Json;
  /** An encoded `Details`. */
  details: Json;
  state?: SavedState;
  views: SavedView[];
}

interface Details {
  matchmaking: Matchmaking;
  /** The result of `onCacheRoom`. */
  cache: unknown;
  /** The state, if it is not a schema. */
  plainState: unknown;
}

/** A room at one moment. Its details have no change tracking, so they are compared; the rest is encoded on demand. */
export class Capture {
  readonly details: string;
  readonly #room: Room;
  readonly #state: TrackedState | undefined;
  readonly #views = new Map<View, number>();

  constructor(room: Room, adapter: RoomAdapter) {
    this.#room = room;
    this.#state = adapter.trackedState();
    const cache = room.onCacheRoom?.();
    if (cache instanceof Promise) throw new Error("onCacheRoom returned a promise; it must return its value at once");
    const matchmaking = adapter.saveMatchmaking();
    matchmaking.reservations = this.#savable(matchmaking.reservations);
    const details: Record<keyof Details, Json> = {
      matchmaking: this.#encode(matchmaking, "matchmaking"),
      cache: this.#encode(cache, "onCacheRoom()"),
      plainState: this.#encode(this.#state ? undefined : room.state, "state"),
    };
    this.details = JSON.stringify(details);
  }

  #encode(value: unknown, name: string): Json {
    const { roomName } = this.#room;
    const onLoss = (kind: string, path: string): void => {
      if (reportedLosses.size === reportedLosses.add(`${roomName} ${name} ${kind}`).size) return;
      warn(`in the room "${roomName}", ${path} is ${kind}, which will not be restored as such; keep only plain data there, and rebuild the rest in onRestoreRoom`);
    };
    return encodeValue(value, { name, link: (child) => this.#link(child), onLoss });
  }

  /** A reservation holds whatever options its client has sent, which must not keep the room from being saved. */
  #savable(reservations: Matchmaking["reservations"]): Matchmaking["reservations"] {
    let available = MAX_RESERVATION_BYTES;
    return reservations.filter((reservation) => {
      try {
        const bytes = Buffer.byteLength(JSON.stringify(encodeValue(reservation, { link: (value) => this.#link(value), depth: RESERVATION_DEPTH })));
        if (bytes > available) return false;
        available -= bytes;
        return true;
      } catch {
        return false;
      }
    });
  }

  #link(value: object): Link | undefined {
    if (!this.#state) return undefined;
    if (isRef(value)) return this.#state.contains(value) ? { id: idOf(value) } : undefined;
    if (!isView(value)) return undefined;
    if (!this.#views.has(value)) this.#views.set(value, this.#views.size);
    return { view: this.#views.get(value) as number };
  }

  /** Returns the state and the views, as members of a JSON object. */
  encodeState(): string {
    const state = this.#state;
    if (!state) return `"views":[]`;
    const refs = this.#views.size > 0 ? state.refs() : [];
    const views = [...this.#views.keys()].map((view): SavedView => ({ entries: state.saveView(view, refs), ...(view.items && { items: view.items.map(idOf) }) }));
    return JSON.stringify({ state: saveState(state), views }).slice(1, -1);
  }

  /** Returns the text of a `Snapshot`, given the result of `encodeState` and the options as JSON. */
  encode(state: string, options: string, isFinal: boolean): string {
    const header = JSON.stringify({ version: VERSION, isFinal, elapsedTime: this.#room.clock.elapsedTime }).slice(0, -1);
    return `${header},"options":${options},"details":${this.details},${state}}`;
  }
}

export function parseSnapshot(text: string): Snapshot {
  const snapshot = JSON.parse(text) as Snapshot;
  if (snapshot.version === VERSION) return snapshot;
  throw new Error(`its snapshot has the format version ${String(snapshot.version)}, but this release of headcount reads version ${String(VERSION)}`);
}

/** Applies a snapshot to a room whose `onCreate` has just run, and calls its `onRestoreRoom`. */
export async function applySnapshot(snapshot: Snapshot, room: Room, adapter: RoomAdapter): Promise<void> {
  const { refs, views } = snapshot.state ? await applyState(snapshot, snapshot.state, room, adapter) : {};
  const follow = (link: Link): unknown => ("id" in link ? refs?.get(link.id) : views?.[link.view]);
  const { matchmaking, cache, plainState } = decodeValue(snapshot.details, (link) => follow(link as Link)) as Details;
  if (plainState) room.state = plainState;
  room.clock.elapsedTime = snapshot.elapsedTime;
  await room.onRestoreRoom?.(cache);
  // Last, so that no seat expires while the room is incomplete.
  await adapter.restoreMatchmaking(matchmaking);
}

async function applyState(snapshot: Snapshot, saved: SavedState, room: Room, adapter: RoomAdapter): Promise<{ refs: Map<number, Ref>; views: View[] }> {
  const library = await libraryOf(room.state);
  const state = adapter.trackedState();
  if (!state) throw new Error("its snapshot has a state, but the room has none after onCreate; assign `state` in the class or in onCreate");
  const refs = restoreState(state, saved, library, snapshot.isFinal ? 0 : ID_GAP);
  const views = snapshot.views.map(({ entries, items }) => {
    const view = new library.StateView(items !== undefined);
    for (const entry of entries) {
      const ref = refs.get(entry[0]);
      if (ref) state.showInView(view, ref, entry);
    }
    if (items) view.items = items.flatMap((id) => refs.get(id) ? [refs.get(id) as Ref] : []);
    return view;
  });
  return { refs, views };
}
