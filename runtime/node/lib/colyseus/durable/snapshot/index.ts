// A room's snapshot: the stored format, and how it is taken from a room and applied to another.
import { warn } from "../../warnings.js";
import { type DetachedLink, type SavedField, attach, detach, restoreFields, saveFields } from "./fields.js";
import type { Room } from "../internals/core.js";
import type { Matchmaking, RoomAdapter } from "../internals/room-adapter.js";
import {
  type HiddenFields,
  type Ref,
  type SchemaLibrary,
  type TrackedState,
  type View,
  type ViewEntry,
  idOf,
  isRef,
  isView,
  libraryOf,
} from "../internals/schema.js";
import { type SavedTimer, restoreTimers, saveTimers } from "../room-timers.js";
import { type RestoredState, type SavedState, restoreState, saveState } from "./state.js";
import { type Json, decodeValue, encodeValue } from "./values.js";

/** The format of a snapshot. Members that were added later are optional, because stored snapshots may lack them. */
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

/** A link to an object in the state, to one of the snapshot's views, or a copy of a schema object outside the state. */
type Link = { id: number } | { view: number } | DetachedLink;

/** The layout of a client of which only this is known: it differs from the current one. */
const OTHER_LAYOUT = "other";

interface SavedView {
  entries: ViewEntry[];
  /** The ids of the `items` of an iterable view. */
  items?: number[];
  hidden?: HiddenFields[];
}

export interface Snapshot {
  version: number;
  /** Whether the room stopped with this snapshot, so that no client has seen anything newer. */
  isFinal: boolean;
  elapsedTime: number;
  /** When the room's clock was 0, in milliseconds since 1970, if clients keep an estimate of it. */
  clockOrigin?: number;
  /** By name, the fingerprints that the room's unsaved fields had after `onCreate`. */
  createdWith?: Record<string, number>;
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
  fields?: SavedField[];
  timers?: SavedTimer[];
}

/** What stays the same in all snapshots of one run of a room. */
export interface Constants {
  /** The encoded options of `onCreate`, as JSON. */
  options: string;
  createdWith: Record<string, number>;
}

/** A room at one moment. Its details have no change tracking, so they are compared; the rest is encoded on demand. */
export class Capture {
  readonly details: string;
  readonly #room: Room;
  readonly #state: TrackedState | undefined;
  readonly #sharesClock: boolean;
  readonly #views = new Map<View, number>();

  /** `fields` are the names of the properties to save. */
  constructor(room: Room, adapter: RoomAdapter, fields: readonly string[], isFinal: boolean) {
    this.#room = room;
    this.#sharesClock = adapter.sharesClock;
    this.#state = adapter.trackedState();
    const cache = room.onCacheRoom?.();
    if (cache instanceof Promise) throw new Error("onCacheRoom returned a promise; it must return its value at once");
    const matchmaking = adapter.saveMatchmaking(isFinal);
    matchmaking.reservations = this.#savable(matchmaking.reservations);
    const details: Record<keyof Details, Json> = {
      matchmaking: this.#encode(matchmaking, "matchmaking"),
      cache: this.#encode(cache, "onCacheRoom()"),
      plainState: this.#encode(this.#state ? undefined : room.state, "state"),
      fields: saveFields(room, this.#state, fields).map(([name, value, ...owner]) => [
        name,
        this.#encode(value, `the field ${name}`, true),
        ...owner.map((ref) => this.#encode(ref, name)),
      ]),
      timers: encodeValue(saveTimers(room)),
    };
    this.details = JSON.stringify(details);
  }

  /** An object with `toJSON` comes back as the result of that, which only `onRestoreRoom` can undo. A field has no such hook. */
  #encode(value: unknown, name: string, isField = false): Json {
    const { roomName } = this.#room;
    const onLoss = (kind: string, path: string): void => {
      if (reportedLosses.size === reportedLosses.add(`${roomName} ${name} ${kind}`).size) return;
      warn(
        `in the room "${roomName}", ${path} is ${kind}, which will not be restored as such; keep only plain data there, and rebuild the rest in onRestoreRoom`,
      );
    };
    const link = (child: object): Json | undefined =>
      this.#link(child) ?? (isField ? detach(child, this.#state, (part) => this.#encode(part, name, true)) : undefined);
    return encodeValue(value, { name, link, onLoss, reportsToJson: isField });
  }

  /** A reservation holds whatever options its client has sent, which must not keep the room from being saved. */
  #savable(reservations: Matchmaking["reservations"]): Matchmaking["reservations"] {
    let available = MAX_RESERVATION_BYTES;
    return reservations.filter((reservation) => {
      try {
        const bytes = Buffer.byteLength(
          JSON.stringify(encodeValue(reservation, { link: (value) => this.#link(value), depth: RESERVATION_DEPTH })),
        );
        if (bytes > available) return false;
        available -= bytes;
        return true;
      } catch {
        return false;
      }
    });
  }

  #link(value: object): Exclude<Link, DetachedLink> | undefined {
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
    const views = [...this.#views.keys()].map((view): SavedView => ({
      entries: state.saveView(view, refs),
      hidden: state.saveHiddenFields(view, refs),
      ...(view.items && { items: view.items.map(idOf) }),
    }));
    return JSON.stringify({ state: saveState(state), views }).slice(1, -1);
  }

  /** Returns the text of a `Snapshot`, given the result of `encodeState`. */
  encode(state: string, { options, createdWith }: Constants, isFinal: boolean): string {
    const { elapsedTime, currentTime } = this.#room.clock;
    const clockOrigin = this.#sharesClock ? currentTime - elapsedTime : undefined;
    const header = JSON.stringify({ version: VERSION, isFinal, elapsedTime, clockOrigin, createdWith }).slice(0, -1);
    return `${header},"options":${options},"details":${this.details},${state}}`;
  }
}

export function parseSnapshot(text: string): Snapshot {
  if (text === "") throw new Error("its snapshot is missing");
  const snapshot = JSON.parse(text) as Snapshot;
  if (snapshot.version === VERSION) return snapshot;
  throw new Error(
    `its snapshot has the format version ${String(snapshot.version)}, but this release of headcount reads version ${String(VERSION)}`,
  );
}

/** Applies a snapshot to a room whose `onCreate` has just run, and calls its `onRestoreRoom`. Resolves with the saved fields that its state lacks. */
export async function applySnapshot(snapshot: Snapshot, room: Room, adapter: RoomAdapter): Promise<string[]> {
  const library = await libraryOf(room.state);
  const {
    refs,
    views,
    hasOtherFields,
    droppedFields = [],
  } = snapshot.state ? applyState(snapshot, snapshot.state, library, adapter) : {};
  const decode = (json: Json): unknown => decodeValue(json, (link) => follow(link as Link));
  const follow = (link: Link): unknown =>
    "id" in link
      ? refs?.get(link.id)
      : "view" in link
        ? views?.[link.view]
        : attach(link, adapter.trackedState(), library, decode);
  const { matchmaking, cache, plainState, fields, timers } = decode(snapshot.details) as Details;
  if (plainState) room.state = plainState;
  Object.assign(room, matchmaking.settings);
  if (fields) restoreFields(room, fields);
  restoreClock(snapshot, room);
  if (timers) restoreTimers(room, timers);
  adapter.sessions.restoreClients(matchmaking);
  await room.onRestoreRoom?.(cache);
  if (hasOtherFields) for (const session of matchmaking.sessions) session.layout ??= OTHER_LAYOUT;
  // Last, so that no seat expires while the room is incomplete.
  await adapter.restoreMatchmaking(matchmaking);
  return [...droppedFields];
}

/** The clock pauses during a move, unless clients estimate it: they would then be ahead for many seconds. */
function restoreClock({ elapsedTime, clockOrigin = Infinity }: Snapshot, { clock }: Room): void {
  clock.currentTime = Date.now();
  clock.elapsedTime = Math.max(elapsedTime, clock.currentTime - clockOrigin);
}

function applyState(
  snapshot: Snapshot,
  saved: SavedState,
  library: SchemaLibrary,
  adapter: RoomAdapter,
): RestoredState & { views: View[] } {
  const state = adapter.trackedState();
  if (!state)
    throw new Error(
      "its snapshot has a state, but the room has none after onCreate; assign `state` in the class or in onCreate",
    );
  const restored = restoreState(state, saved, library, snapshot.isFinal ? 0 : ID_GAP);
  const { refs } = restored;
  const views = snapshot.views.map(({ entries, items, hidden = [] }) => {
    const view = new library.StateView(items !== undefined);
    for (const entry of entries) {
      const ref = refs.get(entry[0]);
      if (ref) state.showInView(view, ref, entry);
    }
    state.restoreHiddenFields(view, hidden);
    if (items) view.items = items.flatMap((id) => (refs.get(id) ? [refs.get(id) as Ref] : []));
    return view;
  });
  return { ...restored, views };
}
