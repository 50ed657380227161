// Colyseus matchmaker driver: the room listings of all processes.
import { setTimeout } from "node:timers/promises";

import type { IRoomCache, MatchMakerDriver, SortOptions } from "@colyseus/core" with { "resolution-mode": "import" };

import type { HeadcountError } from "../errors.js";
import type { Node } from "../node.js";
import type { Presence } from "../presence.js";
import { parseListing, serializeListing } from "./listing.js";
import { type Conditions, matches, comparator } from "./query.js";
import { warn } from "./warnings.js";

/** The hash that lists all rooms. Its fields are ephemeral, so a process's rooms are removed with it. */
const ROOMS_KEY = "headcount:colyseus:rooms";

/**
 * The key that decides which process owns a new room. It is short-lived: only two processes that handle the same
 * request claim the same room, within seconds of each other.
 */
const claimKey = (roomId: string): string => `headcount:colyseus:claim:${roomId}`;
const CLAIM_TTL_SECONDS = 10; // seconds

/**
 * Timeout for the home node's reply to a claim. Failover after a crash takes seconds, but players waiting for the room
 * give up after half a second and create a second one.
 */
const CLAIM_TIMEOUT_MS = 300; // ms

/** How long to poll for the listing of a room that another process has claimed. */
const LISTING_POLL = { attempts: 50, intervalMs: 20 }; // ms

/** Timeout for replicating a new listing to all processes, so that an unresponsive one cannot delay it further. */
const REPLICATION_TIMEOUT_MS = 500; // ms

/** How often a process checks that its rooms are still listed. */
const CHECK_INTERVAL_MS = 1_000; // ms

/** Whether the write was applied locally and only its acknowledgement timed out. */
const isUnconfirmed = (error: HeadcountError): boolean => error.outcome === "unconfirmed";

/** The source of the driver's node: a `HeadcountPresence`. */
interface NodeProvider {
  node: Promise<Node>;
  shutdown(): Promise<void>;
}

/**
 * A Colyseus matchmaker driver that lists the rooms of all processes. It uses the node of a `HeadcountPresence`.
 *
 * Rooms update and remove their listings without awaiting the result, so a failure there emits a warning and resolves
 * with `false`.
 */
export class HeadcountDriver implements MatchMakerDriver {
  readonly #provider: NodeProvider;
  /** Parsed listings from the last read, with their JSON text. Most are unchanged at the next read. */
  #cache = new Map<string, { text: string; room: IRoomCache }>();
  /** The rooms of this process, from when Colyseus records them until it removes them. */
  readonly #rooms = new Map<string, IRoomCache>();
  /** Rooms that an update must not list, because another process may own them or they were removed. */
  readonly #unlisted = new WeakSet<IRoomCache>();
  #acknowledged?: Promise<Presence>;
  #checkTimer: NodeJS.Timeout | undefined;
  #isShutDown = false;

  constructor(presence: NodeProvider) {
    this.#provider = presence;
  }

  async #presence(): Promise<Presence> {
    return (await this.#provider.node).presence;
  }

  async boot(): Promise<void> {
    await this.#provider.node;
  }

  async #readAll(): Promise<{ text: string; room: IRoomCache }[]> {
    const texts = Object.entries(await (await this.#presence()).hgetall(ROOMS_KEY));
    const cache = this.#cache;
    this.#cache = new Map(
      texts.map(([roomId, text]) => {
        const cached = cache.get(roomId);
        return [roomId, cached?.text === text ? cached : { text, room: parseListing(text) }];
      }),
    );
    return [...this.#cache.values()];
  }

  async #readOne(roomId: string): Promise<IRoomCache | undefined> {
    const text = await (await this.#presence()).hget(ROOMS_KEY, roomId);
    return text === null ? undefined : parseListing(text);
  }

  async has(roomId: string): Promise<boolean> {
    return (await this.#presence()).hexists(ROOMS_KEY, roomId);
  }

  /** Returns the JSON text of each matching room. Each caller parses its own copy, because it may mutate the rooms. */
  async #find(conditions: Conditions, sortOptions?: SortOptions): Promise<string[]> {
    const found = (await this.#readAll()).filter(({ room }) => matches(room, conditions));
    if (sortOptions) {
      const sort = comparator(sortOptions);
      found.sort((a, b) => sort(a.room, b.room));
    }
    return found.map(({ text }) => text);
  }

  async query<Room>(conditions: Conditions, sortOptions?: SortOptions): Promise<Room[]> {
    return (await this.#find(conditions, sortOptions)).map((text) => parseListing(text) as Room);
  }

  async findOne<Room>(conditions: Conditions, sortOptions?: SortOptions): Promise<Room> {
    const { roomId } = conditions;
    if (typeof roomId === "string") {
      const room = await this.#readOne(roomId);
      return (room && matches(room, conditions) ? room : undefined) as Room;
    }
    const [first] = await this.#find(conditions, sortOptions);
    return (first === undefined ? undefined : parseListing(first)) as Room;
  }

  async findByIds(roomIds: string[]): Promise<Map<string, IRoomCache>> {
    const rooms = await Promise.all(roomIds.map(async (roomId) => [roomId, await this.#readOne(roomId)] as const));
    return new Map(rooms.filter((found): found is [string, IRoomCache] => found[1] !== undefined));
  }

  /** Records a room unless its id is taken. If several processes insert the same id at once, one gets `true`. */
  async insert(room: IRoomCache): Promise<boolean> {
    const { roomId } = room;
    if (this.#rooms.has(roomId)) return false;
    this.#rooms.set(roomId, room);
    this.#unlisted.add(room);
    const isTaken = (await this.has(roomId)) || !(await this.#claim(roomId));
    // The room may have been removed in the meantime.
    const isRemoved = this.#rooms.get(roomId) !== room;
    if (isTaken && !isRemoved) this.#rooms.delete(roomId);
    if (!isTaken && !isRemoved) await this.#addListing(room);
    return !isTaken;
  }

  /** Claims a room id. Resolves with `false` only if the home node reports in time that another process has it. */
  async #claim(roomId: string): Promise<boolean> {
    const presence = await this.#presence();
    let isLate = false;
    const claimed = presence.setNx(claimKey(roomId), "", CLAIM_TTL_SECONDS).then(
      (isFirst) => {
        if (!isFirst && isLate) warn(`two processes created the room ${roomId}, because the home node of its claim replied too late`);
        return isFirst;
      },
      () => true,
    );
    const timedOut = setTimeout(CLAIM_TIMEOUT_MS, undefined, { ref: false }).then(() => (isLate = true));
    if (await Promise.race([claimed, timedOut])) return true;
    // Colyseus immediately looks up the other process's room, so wait until it is listed here.
    for (let attempt = 0; attempt < LISTING_POLL.attempts && !(await this.has(roomId)); attempt++) await setTimeout(LISTING_POLL.intervalMs);
    return false;
  }

  /** Lists a room and waits for all processes to see it, so that none creates another for the next player. */
  async #addListing(room: IRoomCache): Promise<void> {
    const { roomId } = room;
    this.#unlisted.delete(room);
    this.#rooms.set(roomId, room);
    this.#checkTimer ??= setInterval(() => void this.#restoreListings(), CHECK_INTERVAL_MS).unref();
    try {
      this.#acknowledged ??= this.#presence().then((presence) => presence.owned().acknowledged("all", REPLICATION_TIMEOUT_MS));
      await this.#write(await this.#acknowledged, room);
    } catch (error) {
      if (isUnconfirmed(error as HeadcountError)) return;
      if (this.#rooms.get(roomId) === room) this.#rooms.delete(roomId);
      throw error;
    }
  }

  async #write(presence: Presence, room: IRoomCache): Promise<boolean> {
    if (this.#unlisted.has(room)) return false;
    await presence.hset(ROOMS_KEY, room.roomId, serializeListing(room));
    return true;
  }

  /** Restores listings that another process removed because it took this one for dead while it was only paused. */
  async #restoreListings(): Promise<void> {
    try {
      for (const room of this.#rooms.values()) if (!(await this.has(room.roomId))) await this.persist(room);
    } catch (error) {
      clearInterval(this.#checkTimer);
      this.#checkTimer = undefined;
      this.#warn("could not check this process's room listings; its rooms may no longer be listed", error);
    }
  }

  #warn(message: string, error: unknown): false {
    if (!this.#isShutDown) warn(message, error);
    return false;
  }

  /** Creates or updates a room's listing. A room without an id is still being created, and is listed later. */
  async persist(room: IRoomCache, create = false): Promise<boolean> {
    if (!room.roomId) return false;
    if (create) {
      await this.#addListing(room);
      return true;
    }
    try {
      return await this.#write((await this.#presence()).owned(), room);
    } catch (error) {
      return this.#warn(`could not update the listing of the room ${room.roomId}`, error);
    }
  }

  async update(room: IRoomCache, { $set = {}, $inc = {} }: { $set?: Partial<IRoomCache>; $inc?: Partial<IRoomCache> }): Promise<boolean> {
    Object.assign(room, $set);
    for (const [field, by] of Object.entries($inc)) {
      const numbers = room as unknown as Record<string, number>;
      numbers[field] = (numbers[field] ?? 0) + (by as number);
    }
    return this.persist(room);
  }

  async remove(roomId: string): Promise<boolean> {
    const room = this.#rooms.get(roomId);
    if (room) this.#unlisted.add(room);
    this.#rooms.delete(roomId);
    // A room that is disposed before it is recorded has no id.
    if (!roomId) return false;
    try {
      const presence = await this.#presence();
      const removed = await presence.hdel(ROOMS_KEY, roomId);
      await presence.del(claimKey(roomId));
      return removed > 0;
    } catch (error) {
      return this.#warn(`could not remove the listing of the room ${roomId}; it may still be listed`, error);
    }
  }

  async cleanup(processId: string): Promise<void> {
    const rooms = await this.query<IRoomCache>({ processId });
    await Promise.all(rooms.map((room) => this.remove(room.roomId)));
  }

  async clear(): Promise<void> {
    await Promise.all((await this.#readAll()).map(({ room }) => this.remove(room.roomId)));
  }

  /** Shuts down the presence too: Colyseus awaits its driver before exiting, but not its presence. */
  shutdown(): Promise<void> {
    this.#isShutDown = true;
    clearInterval(this.#checkTimer);
    return this.#provider.shutdown();
  }
}
