// Lobby notifications that no room can publish. A `LobbyRoom` relies on each room to publish its own changes, which a
// crashed process cannot do, and which a gap may lose. Every process sees the listings change, so each notifies only its
// own lobbies.
import { fastPaths } from "../../native/index.js";
import type { Presence } from "../../data/presence.js";
import type { ListingIndex } from "./listing-index.js";
import { type Listing, keyOf } from "./listing.js";
import { PROCESSES_KEY } from "../presence/shared.js";
import { LOBBY_TOPIC, type Topics } from "../presence/topics.js";
import { performance, setImmediate, setTimeout } from "../../timers.js";

/** How many removed rooms are remembered, to be offered again if their process was only unreachable. */
const MAX_REMEMBERED_ROOMS = 100_000;

/** How many changed rooms are remembered until their message arrives. Many types of room never publish one. */
const MAX_UNANNOUNCED_ROOMS = 10_000;

/** For how long after a gap the changes whose messages it has lost may still be replicated. */
const REPAIR_TIME_MS = 30_000;

/** Lets most messages that are not lost arrive first, so that lobbies rarely get a change twice. */
const REPAIR_DELAY_MS = 500;

export class LobbyNotifier {
  readonly #index: ListingIndex;
  readonly #presence: Presence;
  readonly #topics: Topics;
  /** The rooms of failed processes. */
  readonly #removed = new Set<string>();
  /** The rooms that have changed since their last message. */
  readonly #unannounced = new Map<string, Listing>();
  /** The types whose rooms have published a change. A lobby would offer a room of another type forever. */
  readonly #realtimeTypes = new Set<unknown>();
  #repairUntil = 0;
  #isRepairScheduled = false;

  constructor(index: ListingIndex, presence: Presence, topics: Topics) {
    this.#index = index;
    this.#presence = presence;
    this.#topics = topics;
  }

  start(): void {
    this.#index.on("changed", (room) => this.#onChanged(room));
    this.#index.on("removed", (room) => this.#onRemoved(room));
    this.#index.on("added", (room) => {
      const roomId = keyOf(room.roomId);
      if (this.#removed.delete(roomId) && !room.private && !room.unlisted) this.#notify(roomId, true);
    });
    this.#topics.lobby.on("message", (message) => this.#onMessage(message));
    this.#topics.lobby.on("gap", () => {
      this.#repairUntil = performance.now() + REPAIR_TIME_MS;
      this.#scheduleRepair();
    });
  }

  #onChanged(room: Listing): void {
    if (room.unlisted || !this.#topics.has(LOBBY_TOPIC)) return;
    this.#unannounced.set(keyOf(room.roomId), room);
    dropOldest(this.#unannounced, MAX_UNANNOUNCED_ROOMS);
    if (performance.now() < this.#repairUntil) this.#scheduleRepair();
  }

  #onRemoved({ roomId, processId, unlisted }: Listing): void {
    if (unlisted || !this.#topics.has(LOBBY_TOPIC)) return;
    const isProcessRunning = fastPaths.hget(this.#presence.handle, PROCESSES_KEY, processId) !== null;
    if (isProcessRunning) return;
    this.#removed.add(keyOf(roomId));
    dropOldest(this.#removed, MAX_REMEMBERED_ROOMS);
    this.#notify(keyOf(roomId), false);
  }

  #onMessage(message: unknown): void {
    if (typeof message !== "string") return;
    const [roomId = ""] = message.split(",");
    try {
      // The message may be ahead of the index.
      const room = this.#index.read(roomId)?.room ?? this.#unannounced.get(roomId);
      if (room) this.#realtimeTypes.add(room.name);
      this.#unannounced.delete(roomId);
    } catch {
      // The lobby reads the same listing, and reports the failure.
    }
  }

  #scheduleRepair(): void {
    if (this.#isRepairScheduled) return;
    this.#isRepairScheduled = true;
    setTimeout(() => {
      this.#isRepairScheduled = false;
      for (const roomId of this.#unannounced.keys()) {
        const room = this.#index.peek(roomId);
        if (!room || room.private) this.#notify(roomId, false);
        else if (this.#realtimeTypes.has(room.name)) this.#notify(roomId, true);
      }
      this.#unannounced.clear();
    }, REPAIR_DELAY_MS).unref();
  }

  /** As with received messages, each gets its own turn of the event loop. */
  #notify(roomId: string, isOffered: boolean): void {
    this.#unannounced.delete(roomId);
    setImmediate(() => this.#topics.deliverLocally(LOBBY_TOPIC, `${roomId},${isOffered ? "0" : "1"}`));
  }
}

function dropOldest(rooms: Set<string> | Map<string, Listing>, limit: number): void {
  if (rooms.size > limit) rooms.delete(rooms.keys().next().value as string);
}
