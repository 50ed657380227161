// Colyseus matchmaker driver: the room listings of all processes.
import { createError } from "../../errors.js";
import { fastPaths } from "../../native/index.js";
import type { Node } from "../../node.js";
import type { Presence } from "../../data/presence.js";
import { claim, claimKey } from "./claim.js";
import { LegacyListing } from "./legacy-listing.js";
import { type IndexEntry, ListingIndex } from "./listing-index.js";
import {
  type Listing,
  type ListingUpdate,
  ROOMS_KEY,
  applyUpdate,
  keyOf,
  parseListing,
  serializeListing,
} from "./listing.js";
import { LobbyNotifier } from "./lobby.js";
import { type Conditions, type SortOptions, type SortableQuery, comparator, matcher } from "./query.js";
import { FailoverRetry, isRetryable } from "../presence/retry.js";
import type { SharedState } from "../presence/shared.js";
import { isColyseus15, isLegacyColyseus, requireLegacy } from "../version.js";
import { warn, warnRarely } from "../warnings.js";
import { clearInterval, clearTimeout, nextTurn, setInterval, setTimeout, sleep } from "../../timers.js";

/** How long to poll for the listing of a room that another process has claimed. */
const LISTING_POLL = { attempts: 50, intervalMs: 20 }; // ms

/** Timeout for replicating a new listing, whatever `subscribeWait` is, because waiting players give up after it. */
const REPLICATION_TIMEOUT_MS = 500; // ms

/** How often a process checks that its rooms are still listed. */
const CHECK_INTERVAL_MS = 1_000; // ms

/** The source of the driver's node: a `HeadcountPresence`. */
interface NodeProvider {
  node: Promise<Node>;
  shutdown(): Promise<void>;
  /** @internal */
  shared?: SharedState;
}

/** @internal The host of this process's durable rooms, which owns their ids and decides when they are listed. */
export interface DurableRooms {
  /** Takes the place of `insert`. */
  record(room: Listing): Promise<boolean>;
  mayList(room: Listing): boolean;
  /** Whether this process is handing the room over. */
  isLeaving(roomId: string): boolean;
  /** Whether this process has lost the lease of its instance of the room, and has yet to unload it. */
  isSuperseded(roomId: string): boolean;
  /** Whether the room waits for a missing persistent node. */
  isSuspended(roomId: string): boolean;
  /** Whether the room is suspended or its process is stalled, so that matchmaking must not choose it. */
  isUnavailable(roomId: string): boolean;
  /** Resolves once a room has a host again, or after a timeout. Rejects if the room is suspended. */
  whileMoving(roomId: string): Promise<void>;
  /** During a shutdown, resolves once all rooms have been handed over. */
  settled(): Promise<void>;
}

/** What a write of a listing needs. */
interface Handles {
  index: ListingIndex;
  presence: Presence;
}

/**
 * A Colyseus matchmaker driver that lists the rooms of all processes. It uses the node of a `HeadcountPresence`.
 *
 * Rooms update and remove their listings without awaiting the result, so a failure there emits a warning and resolves
 * with `false`.
 *
 * ## Differences from `RedisDriver`
 *
 * - A killed process's rooms leave the listings and lobbies within a second, without a cleanup by another process.
 *   Those of a paused process are listed again within a second after it resumes.
 * - An unlimited room's `maxClients` is `Infinity`, as with `LocalDriver`, instead of `null`.
 * - A matchmaking request uses an index in memory, instead of parsing all listings.
 * - Concurrent `joinOrCreate` calls create one room, so that friends who join together meet. They are counted with an
 *   atomic counter. If the leader stalls, `joinOrCreate` waits about 3 s (`detectionTime`) for the next one before it
 *   creates a room.
 * - Without a leader, players still join and rejoin the rooms on their side of a partition, but a `joinOrCreate` that
 *   needs a new room fails. Since Colyseus 0.18, so does `create`, because the leader decides who gets a room's id.
 *
 * ## Colyseus 0.15 and 0.16
 *
 * - If you bundle Colyseus, also install `@colyseus/core`, from which headcount reads the version.
 * - A listing returned by a query cannot be saved. Let its room make the change, through `matchMaker.remoteRoomCall`.
 * - As with Redis, clients' listings omit the `filterBy` options. With 0.15, a burst of players can create extra rooms.
 * - With 0.15, clients choose the names of the counters that start with `c:`, so give your own another prefix.
 */
export class HeadcountDriver {
  readonly #provider: NodeProvider;
  /** The rooms of this process, from when Colyseus records them until it removes them. */
  readonly #rooms = new Map<string, Listing>();
  /** Rooms that an update must not list, because another process may own them or they were removed. */
  readonly #unlisted = new WeakSet<Listing>();
  /** By room id, why its claim has just failed. */
  readonly #failedClaims = new Map<string, { error: unknown }>();
  /** By room id, the replications that `insert` has not awaited. */
  readonly #replications = new Map<string, Promise<void>>();
  readonly #claimRetry = new FailoverRetry();
  #handles?: Promise<Handles>;
  #checkTimer: NodeJS.Timeout | undefined;
  #nextBatch: Promise<void> | undefined;
  #isShutDown = false;
  /** @internal */
  durableRooms?: DurableRooms;

  constructor(presence: NodeProvider) {
    if (!("node" in (Object(presence) as object)))
      throw createError("BADOPTION", "HeadcountDriver takes a HeadcountPresence; pass the node or its options to that");
    this.#provider = presence;
    if (presence.shared) presence.shared.requestCounter.canFailRequests = true;
  }

  /** @internal */
  get node(): Promise<Node> {
    return this.#provider.node;
  }

  #open(): Promise<Handles> {
    return (this.#handles ??= this.#provider.node.then(async ({ presence }) => {
      const index = await ListingIndex.open(presence);
      const topics = this.#provider.shared?.topics;
      if (topics) {
        new LobbyNotifier(index, presence, topics).start();
        topics.rooms = {
          listingOf: (roomId) => index.peek(roomId),
          isSuperseded: (roomId) => this.durableRooms?.isSuperseded(roomId) === true,
          replicationOf: (roomId) => this.#replications.get(roomId),
        };
      }
      return { index, presence };
    }));
  }

  async boot(): Promise<void> {
    await this.#open();
  }

  /** @internal */
  async listings(): Promise<ListingIndex> {
    return (await this.#open()).index;
  }

  async #read(roomId: string): Promise<IndexEntry | undefined> {
    return (await this.#open()).index.read(roomId);
  }

  async has(roomId: string): Promise<boolean> {
    return (await this.#open()).presence.hexists(ROOMS_KEY, keyOf(roomId));
  }

  /** Returns the matching listings. Each caller parses its own copy from the text, because it may mutate the rooms. */
  async #find(conditions: Conditions): Promise<IndexEntry[]> {
    const { index } = await this.#open();
    const { roomId } = conditions;
    const matches = matcher(conditions);
    const found = [];
    for (const entry of roomId !== undefined ? [index.read(roomId)] : await index.candidates(conditions))
      if (entry && matches(entry.room)) found.push(entry);
    return found;
  }

  async query<Room>(conditions: Conditions, sortOptions?: SortOptions): Promise<Room[]> {
    const compare = comparator(sortOptions ?? {});
    return (await this.#find(conditions))
      .sort((a, b) => compare(a.room, b.room))
      .map((entry) => this.#copy(entry) as Room);
  }

  /** The name of `query` in Colyseus 0.15. */
  find<Room>(conditions: Conditions): Promise<Room[]> {
    return this.query(conditions);
  }

  findOne<Room>(conditions: Conditions, sortOptions?: SortOptions): SortableQuery<Room> {
    const { name, locked, private: isPrivate } = conditions;
    if (typeof name === "string" && locked === false && isPrivate === false) this.#provider.shared?.roomTypes.add(name);
    const find = (): Promise<IndexEntry[]> => this.#findCandidates(conditions);
    const found = isColyseus15 ? this.#waitForBatch().then(find) : find();
    const failure = this.#failureOf(conditions);
    const first = found.then(async (entries) => {
      const room = await this.#choose(entries, conditions, sortOptions ?? {});
      // Colyseus sends the message to the client, and would use a `code` as the HTTP status.
      if (!room && failure) throw new Error("no room can be created now; try again later", { cause: failure.error });
      return room as Room;
    });
    const query: SortableQuery<Room> = Object.assign(first, {
      sort(options: SortOptions) {
        sortOptions = options;
        return query;
      },
    });
    return query;
  }

  /** As with `RedisDriver`, an id finds its room whatever its type and the other conditions are. */
  #findCandidates(conditions: Conditions): Promise<IndexEntry[]> {
    const { roomId } = conditions;
    if (roomId === undefined) return this.#find(conditions);
    return this.#read(roomId).then((entry) => (entry ? [entry] : []));
  }

  /** The failure of the step before this lookup. Colyseus cannot handle it there, so the lookup reports it. */
  #failureOf({ roomId, name }: Conditions): { error: unknown } | undefined {
    if (roomId !== undefined) return this.#failedClaims.get(keyOf(roomId));
    return name === undefined ? undefined : this.#provider.shared?.requestCounter.failureOf(name);
  }

  /**
   * Colyseus 0.15 releases a burst of requests at once. If they read one after another, the first would fill the last
   * open room, and each of the others would create its own. Reading together, as with Redis, makes them retry instead.
   */
  #waitForBatch(): Promise<void> {
    return (this.#nextBatch ??= nextTurn().then(() => (this.#nextBatch = undefined)));
  }

  async #choose(entries: IndexEntry[], conditions: Conditions, sortOptions: SortOptions): Promise<Listing | undefined> {
    const compare = comparator(sortOptions);
    let first: IndexEntry | undefined;
    const isSkipped = ({ durable, roomId }: Listing): boolean =>
      durable === true && conditions.roomId === undefined && this.durableRooms?.isUnavailable(roomId) === true;
    for (const entry of entries)
      if ((!first || compare(entry.room, first.room) < 0) && !isSkipped(entry.room)) first = entry;
    if (first?.room.durable) await this.durableRooms?.whileMoving(first.room.roomId);
    return first && this.#copy(first);
  }

  #copy({ text }: IndexEntry): Listing {
    const room = parseListing(text);
    return isLegacyColyseus ? new LegacyListing(this, room, "copy") : room;
  }

  /** Makes the listing of a new room, for Colyseus 0.15 and 0.16. The room is listed when they call its `save`. */
  createInstance(fields: Partial<Listing> = {}): LegacyListing {
    requireLegacy();
    return new LegacyListing(this, fields, "new");
  }

  async findByIds(roomIds: string[]): Promise<Map<string, Listing>> {
    const rooms = new Map<string, Listing>();
    const { index } = await this.#open();
    for (const roomId of roomIds) {
      const entry = index.read(roomId);
      if (entry) rooms.set(roomId, parseListing(entry.text));
    }
    return rooms;
  }

  /**
   * Records a room unless its id is taken. If several processes insert the same id at once, one gets `true`. Without a
   * leader, none does.
   */
  async insert(room: Listing): Promise<boolean> {
    if (room.durable && this.durableRooms) return this.durableRooms.record(room);
    const roomId = keyOf(room.roomId);
    if (this.#rooms.has(roomId)) return false;
    this.#rooms.set(roomId, room);
    this.#unlisted.add(room);
    const isTaken = (await this.has(roomId)) || !(await this.#claim(roomId));
    // The room may have been removed in the meantime.
    const isRemoved = this.#rooms.get(roomId) !== room;
    if (isTaken && !isRemoved) this.#rooms.delete(roomId);
    if (!isTaken && !isRemoved) {
      await this.#addListing(room);
      // Colyseus subscribes to the room's requests next, which waits for this too. Both then take one round trip.
      const replication = this.replicate().finally(() => this.#replications.delete(roomId));
      if (this.#provider.shared) this.#replications.set(roomId, replication);
      else await replication;
    }
    return !isTaken;
  }

  /** Resolves with whether the leader has given this process the id. If `insert` rejected, the room would keep running. */
  async #claim(roomId: string): Promise<boolean> {
    const node = await this.#provider.node;
    try {
      if (await this.#claimRetry.run(() => claim(node, roomId), isRetryable)) return true;
    } catch (error) {
      warnRarely("failed claim", "could not claim the id of a new room, so the room is not created", error);
      // Colyseus discards the room, and looks its id up in this turn of the event loop.
      this.#failedClaims.set(roomId, { error });
      void nextTurn().then(() => this.#failedClaims.delete(roomId));
      return false;
    }
    // Colyseus immediately looks up the other process's room, so wait until it is listed here.
    for (let attempt = 0; attempt < LISTING_POLL.attempts && !(await this.has(roomId)); attempt++)
      await sleep(LISTING_POLL.intervalMs);
    return false;
  }

  async #addListing(room: Listing): Promise<void> {
    const roomId = keyOf(room.roomId);
    this.#unlisted.delete(room);
    this.#rooms.set(roomId, room);
    this.#checkTimer ??= setInterval(() => void this.#restoreListings(), CHECK_INTERVAL_MS).unref();
    try {
      await this.#write(room, true);
    } catch (error) {
      if (this.#rooms.get(roomId) === room) this.#rooms.delete(roomId);
      throw error;
    }
  }

  /** @internal Waits until the prompt processes have a new listing, so that none creates a second room. */
  async replicate(): Promise<void> {
    const node = await this.#provider.node;
    await new Promise<void>((resolve) => {
      const done = (): void => {
        clearTimeout(timer);
        resolve();
      };
      const timer = setTimeout(done, REPLICATION_TIMEOUT_MS);
      // The room is listed even if that is not confirmed.
      node.replicate().then(done, done);
    });
  }

  async #write(room: Listing, isNew: boolean): Promise<boolean> {
    const { index, presence } = await this.#open();
    const roomId = keyOf(room.roomId);
    if (this.#unlisted.has(room) || this.durableRooms?.mayList(room) === false) return false;
    const text = serializeListing(room);
    const writer = room.durable ? presence : presence.owned();
    let written: Promise<boolean> | undefined;
    if (isNew) written = writer.hset(ROOMS_KEY, roomId, text);
    else fastPaths.hsetBeyondMemoryLimit(writer.handle, ROOMS_KEY, roomId, text);
    // The next query must see the write even if nobody awaits it.
    try {
      index.read(roomId);
    } finally {
      await written;
    }
    return true;
  }

  /** Restores listings that another process removed because it took this one for dead while it was only paused. */
  async #restoreListings(): Promise<void> {
    if (this.#rooms.size === 0) return;
    try {
      const { index } = await this.#open();
      // Fails if the node has stopped, which ends these checks.
      await index.candidates({});
      for (const [roomId, room] of this.#rooms)
        if (!index.peek(roomId) && !(await this.has(roomId))) await this.persist(room);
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
  async persist(room: Listing, create = false): Promise<boolean> {
    if (!room.roomId) return false;
    if (create && room.durable && this.durableRooms) return this.durableRooms.record(room);
    if (create) {
      await this.#addListing(room);
      await this.replicate();
      return true;
    }
    try {
      return await this.#write(room, false);
    } catch (error) {
      return this.#warn(`could not update the listing of the room ${room.roomId}`, error);
    }
  }

  async update(room: Listing, operations: ListingUpdate): Promise<boolean> {
    applyUpdate(room, operations);
    return this.persist(room);
  }

  async remove(id: string): Promise<boolean> {
    const roomId = keyOf(id);
    const room = this.#rooms.get(roomId);
    if (room) this.#unlisted.add(room);
    this.#rooms.delete(roomId);
    // A room that is disposed before it is recorded has no id.
    if (!roomId) return false;
    try {
      const { index, presence } = await this.#open();
      const listed = index.read(roomId)?.room;
      const hasMoved = room && listed?.durable && listed.processId !== room.processId;
      if (hasMoved) return false;
      const removed = await presence.hdel(ROOMS_KEY, roomId);
      index.read(roomId);
      await presence.del(claimKey(roomId));
      return removed > 0;
    } catch (error) {
      return this.#warn(`could not remove the listing of the room ${roomId}; it may still be listed`, error);
    }
  }

  /** Removes the listings of a process that has failed or is leaving. Its durable rooms stay listed while they move. */
  async cleanup(processId: string): Promise<void> {
    await this.durableRooms?.settled();
    const rooms = (await this.#find({ processId })).filter(({ room }) => !room.durable);
    await Promise.all(rooms.map(({ room }) => this.remove(room.roomId)));
  }

  async clear(): Promise<void> {
    await Promise.all((await this.#find({})).map(({ room }) => this.remove(room.roomId)));
  }

  /** Shuts down the presence too: since 0.17, Colyseus awaits its driver before exiting, but not its presence. */
  shutdown(): Promise<void> {
    this.#isShutDown = true;
    clearInterval(this.#checkTimer);
    this.#handles?.then(({ index }) => index.close()).catch(() => undefined);
    return this.#provider.shutdown();
  }
}
