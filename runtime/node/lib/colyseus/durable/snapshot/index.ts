// A room's snapshot: the stored format, and how it is taken from a room and applied to another.
import { warn } from "../../warnings.js";
import { type DetachedLink, type SavedField, attach, detach, restoreFields, saveFields } from "./fields.js";
import type { GameClass } from "../game-class.js";
import type { Room } from "../internals/core.js";
import type { Matchmaking, RoomAdapter } from "../internals/room-adapter.js";
import {
  type Ref,
  type SchemaLibrary,
  type TrackedState,
  type View,
  idOf,
  isRef,
  isView,
  libraryOf,
} from "../internals/schema.js";
import { type SavedTimer, restoreTimers, saveTimers } from "../room-timers.js";
import type { SavedState } from "./saved-state.js";
import { type RestoredState, restoreState, saveState } from "./state.js";
import { CacheReads, UnknownCache } from "./unknown/cache.js";
import { UnknownFields, UnknownObject } from "./unknown/index.js";
import { type SavedView, UnknownView } from "./unknown/views.js";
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

export interface Snapshot {
  version: number;
  /** The game's option of that name. Releases before 0.2 stored it only in the line that the native host removes. */
  snapshotVersion?: number;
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
  snapshotVersion: number;
}

/** The version of the game that restores a snapshot. */
export interface Game {
  gameClass: GameClass;
  /** The names of the properties that are saved. */
  fields: readonly string[];
  snapshotVersion: number;
}

/** A room at one moment. Its details have no change tracking, so they are compared; the rest is encoded on demand. */
export class Capture {
  readonly details: string;
  readonly #room: Room;
  readonly #state: TrackedState | undefined;
  readonly #unknown: UnknownFields | undefined;
  readonly #sharesClock: boolean;
  readonly #views = new Map<View, number>();

  /** `fields` are the names of the properties to save. */
  constructor(
    room: Room,
    adapter: RoomAdapter,
    fields: readonly string[],
    unknown: UnknownFields | undefined,
    isFinal: boolean,
  ) {
    this.#unknown = unknown;
    this.#room = room;
    this.#sharesClock = adapter.sharesClock;
    this.#state = adapter.trackedState();
    const cache = room.onCacheRoom?.();
    if (cache instanceof Promise) throw new Error("onCacheRoom returned a promise; it must return its value at once");
    const matchmaking = adapter.saveMatchmaking(isFinal);
    matchmaking.reservations = this.#savable(matchmaking.reservations);
    const details: Record<keyof Details, Json> = {
      matchmaking: this.#encode(matchmaking, "matchmaking"),
      cache: this.#encode(unknown?.cache ? unknown.cache.mergeInto(cache) : cache, "onCacheRoom()"),
      plainState: this.#encode(this.#state ? undefined : room.state, "state"),
      fields: saveFields(room, this.#state, fields, unknown).map(([name, value, ...owner]) => [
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
    const encodePart = (part: unknown): Json => this.#encode(part, name, true);
    const link = (child: object): Json | undefined => {
      if (child instanceof UnknownObject) {
        const { content } = child;
        return "id" in content ? content : { ...content, values: encodePart(content.values) };
      }
      return this.#link(child) ?? (isField ? detach(child, this.#state, this.#unknown, encodePart) : undefined);
    };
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
    const views = [...this.#views.keys()].map((view): SavedView => {
      const saved = {
        entries: state.saveView(view, refs),
        hidden: state.saveHiddenFields(view, refs),
        ...(view.items && { items: view.items.map(idOf) }),
      };
      return this.#unknown?.views.get(view)?.mergeInto(saved) ?? saved;
    });
    return JSON.stringify({ state: saveState(state, this.#unknown?.state), views }).slice(1, -1);
  }

  /** Returns the text of a `Snapshot`, given the result of `encodeState`. */
  encode(state: string, { options, createdWith, snapshotVersion }: Constants, isFinal: boolean): string {
    const { elapsedTime, currentTime } = this.#room.clock;
    const clockOrigin = this.#sharesClock ? currentTime - elapsedTime : undefined;
    const header = JSON.stringify({
      version: VERSION,
      snapshotVersion,
      isFinal,
      elapsedTime,
      clockOrigin,
      createdWith,
    }).slice(0, -1);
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

/**
 * Applies a snapshot to a room whose `onCreate` has just run, and calls its `onRestoreRoom`. Resolves with the unknown
 * fields that the room's snapshots must carry, if there are any.
 */
export async function applySnapshot(
  snapshot: Snapshot,
  room: Room,
  adapter: RoomAdapter,
  game: Game,
): Promise<UnknownFields | undefined> {
  const library = await libraryOf(room.state);
  const dropsFields = game.snapshotVersion > (snapshot.snapshotVersion ?? Infinity);
  const unknown = dropsFields ? undefined : new UnknownFields(game.fields);
  const source = snapshot.state && applyState(snapshot, snapshot.state, library, adapter, unknown);
  const placeholders = new Map<number, UnknownObject>();
  const objectWith = (id: number): Ref | UnknownObject | undefined => {
    const ref = source?.refs.get(id) ?? placeholders.get(id);
    if (ref || !unknown || !source?.index.get(id)) return ref;
    return placeholders.set(id, new UnknownObject({ id })).get(id);
  };
  const decode = (json: Json, isUnread = false): unknown => decodeValue(json, (link) => follow(link as Link, isUnread));
  const follow = (link: Link, isUnread: boolean): unknown =>
    "id" in link
      ? objectWith(link.id)
      : "view" in link
        ? source?.views[link.view]
        : attach(link, { state: adapter.trackedState(), source, library, unknown, isUnread }, decode);
  const { fields: savedFields = [], ...details } = snapshot.details as { fields?: [string, ...Json[]][] };
  const { matchmaking, cache, plainState, timers } = decode(details) as Details;
  const fields = savedFields.map((field) => decode(field, !game.fields.includes(field[0])) as SavedField);
  if (plainState) room.state = plainState;
  Object.assign(room, matchmaking.settings);
  restoreFields(room, fields);
  unknown?.carryProperties(room, fields);
  restoreClock(snapshot, room);
  if (timers) restoreTimers(room, timers);
  adapter.sessions.restoreClients(matchmaking);
  if (unknown && cache !== undefined) {
    // If the snapshot's version is not known, this one may be higher, and raising it again would not help.
    const mayRefuse = snapshot.snapshotVersion !== undefined || game.snapshotVersion === 0;
    unknown.cache = await restoreCache(room, cache, game.gameClass, mayRefuse);
  } else {
    await room.onRestoreRoom?.(cache);
  }
  if (source?.hasOtherFields) for (const session of matchmaking.sessions) session.layout ??= OTHER_LAYOUT;
  // Last, so that no seat expires while the room is incomplete.
  await adapter.restoreMatchmaking(matchmaking);
  return unknown?.isEmpty ? undefined : unknown;
}

/** Calls `onRestoreRoom`. Resolves with what this version does not know of the cache, if anything. */
async function restoreCache(
  room: Room,
  cache: unknown,
  { restoringWords }: GameClass,
  mayRefuse: boolean,
): Promise<UnknownFields["cache"]> {
  const reads = new CacheReads(cache);
  try {
    await room.onRestoreRoom?.(cache);
  } finally {
    reads.stop();
  }
  if (!room.onCacheRoom) return { mergeInto: (current) => current ?? cache };
  const unknown = new UnknownCache(reads, room.onCacheRoom(), restoringWords);
  if (unknown.nameInList !== undefined && mayRefuse)
    throw new Error(
      `its cache has the property ${JSON.stringify(unknown.nameInList)} inside a list, which onCacheRoom does not return in this process; start a version that knows it, or raise the option \`snapshotVersion\` of durable to remove it`,
    );
  return unknown.isEmpty ? undefined : unknown;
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
  unknown: UnknownFields | undefined,
): RestoredState & { views: View[] } {
  const state = adapter.trackedState();
  if (!state)
    throw new Error(
      "its snapshot has a state, but the room has none after onCreate; assign `state` in the class or in onCreate",
    );
  const restored = restoreState(state, saved, library, snapshot.isFinal ? 0 : ID_GAP, unknown?.state);
  const { refs } = restored;
  const views = snapshot.views.map((savedView) => {
    const { entries, items, hidden = [] } = savedView;
    const view = new library.StateView(items !== undefined);
    for (const entry of entries) {
      const ref = refs.get(entry[0]);
      if (ref) state.showInView(view, ref, entry);
    }
    state.restoreHiddenFields(view, hidden);
    if (items) view.items = items.flatMap((id) => (refs.get(id) ? [refs.get(id) as Ref] : []));
    if (unknown && !unknown.state.isEmpty) unknown.views.set(view, new UnknownView(view, savedView, restored));
    return view;
  });
  return { ...restored, views };
}
