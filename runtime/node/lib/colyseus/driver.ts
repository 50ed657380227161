// Colyseus matchmaker driver: the room listings of all processes.
import { setTimeout } from "node:timers/promises";

import type { IRoomCache, MatchMakerDriver, SortOptions } from "@colyseus/core" with { "resolution-mode": "import" };

import type { HeadcountError } from "../mail.js";
import type { Node } from "../node.js";
import type { Presence } from "../presence.js";
import { read, write } from "./listing.js";
import { type Conditions, matches, sorter } from "./query.js";
import { warn } from "./warnings.js";

/** The hash that lists all rooms. Its fields are ephemeral, so a process's rooms are removed with it. */
const ROOMS = "headcount:colyseus:rooms";

/**
 * The key that decides which process owns a new room. It is short-lived: only two processes that handle the same
 * request claim the same room, within seconds of each other.
 */
const claim = (roomId: string): string => `headcount:colyseus:claim:${roomId}`;
const CLAIMED = 10; // seconds

/**
 * Timeout for the home node's reply to a claim. Failover after a crash takes seconds, but players waiting for the room
 * give up after half a second and create a second one.
 */
const ANSWERED = 300; // ms

/** How long to poll for the listing of a room that another process has claimed. */
const LISTED = { times: 50, every: 20 }; // ms

/** Timeout for replicating a new listing to all processes, so that an unresponsive one cannot delay it further. */
const KNOWN = 500; // ms

/** How often a process checks that its rooms are still listed. */
const CHECKED = 1_000; // ms

/** Whether the write was applied locally and only its acknowledgement timed out. */
const isKept = (error: HeadcountError): boolean => error.outcome === "unconfirmed";

/** The source of the driver's node: a `HeadcountPresence`. */
interface WithNode {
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
  readonly #of: WithNode;
  /** Parsed listings from the last read, with their JSON text. Most are unchanged at the next read. */
  #known = new Map<string, { text: string; room: IRoomCache }>();
  /** The rooms of this process, from when Colyseus records them until it removes them. */
  readonly #rooms = new Map<string, IRoomCache>();
  /** Rooms that an update must not list, because another process may own them or they were removed. */
  readonly #unlisted = new WeakSet<IRoomCache>();
  #everywhere?: Promise<Presence>;
  #checking: NodeJS.Timeout | undefined;
  #hasEnded = false;

  constructor(presence: WithNode) {
    this.#of = presence;
  }

  async #presence(): Promise<Presence> {
    return (await this.#of.node).presence;
  }

  async boot(): Promise<void> {
    await this.#of.node;
  }

  async #all(): Promise<{ text: string; room: IRoomCache }[]> {
    const texts = Object.entries(await (await this.#presence()).hgetall(ROOMS));
    const known = this.#known;
    this.#known = new Map(
      texts.map(([roomId, text]) => {
        const before = known.get(roomId);
        return [roomId, before?.text === text ? before : { text, room: read(text) }];
      }),
    );
    return [...this.#known.values()];
  }

  async #one(roomId: string): Promise<IRoomCache | undefined> {
    const text = await (await this.#presence()).hget(ROOMS, roomId);
    return text === null ? undefined : read(text);
  }

  async has(roomId: string): Promise<boolean> {
    return (await this.#presence()).hexists(ROOMS, roomId);
  }

  /** Returns the JSON text of each matching room. Each caller parses its own copy, because it may mutate the rooms. */
  async #find(conditions: Conditions, sortOptions?: SortOptions): Promise<string[]> {
    const found = (await this.#all()).filter(({ room }) => matches(room, conditions));
    if (sortOptions) {
      const sort = sorter(sortOptions);
      found.sort((a, b) => sort(a.room, b.room));
    }
    return found.map(({ text }) => text);
  }

  async query<Room>(conditions: Conditions, sortOptions?: SortOptions): Promise<Room[]> {
    return (await this.#find(conditions, sortOptions)).map((text) => read(text) as Room);
  }

  async findOne<Room>(conditions: Conditions, sortOptions?: SortOptions): Promise<Room> {
    const { roomId } = conditions;
    if (typeof roomId === "string") {
      const room = await this.#one(roomId);
      return (room && matches(room, conditions) ? room : undefined) as Room;
    }
    const [first] = await this.#find(conditions, sortOptions);
    return (first === undefined ? undefined : read(first)) as Room;
  }

  async findByIds(roomIds: string[]): Promise<Map<string, IRoomCache>> {
    const rooms = await Promise.all(roomIds.map(async (roomId) => [roomId, await this.#one(roomId)] as const));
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
    const isOver = this.#rooms.get(roomId) !== room;
    if (isTaken && !isOver) this.#rooms.delete(roomId);
    if (!isTaken && !isOver) await this.#list(room);
    return !isTaken;
  }

  /** Claims a room id. Resolves with `false` only if the home node reports in time that another process has it. */
  async #claim(roomId: string): Promise<boolean> {
    const presence = await this.#presence();
    let isLate = false;
    const answer = presence.setNx(claim(roomId), "", CLAIMED).then(
      (isFirst) => {
        if (!isFirst && isLate) warn(`two processes have made the room ${roomId}, because its home answered late`);
        return isFirst;
      },
      () => true,
    );
    const waited = setTimeout(ANSWERED, undefined, { ref: false }).then(() => (isLate = true));
    if (await Promise.race([answer, waited])) return true;
    // Colyseus immediately looks up the other process's room, so wait until it is listed here.
    for (let time = 0; time < LISTED.times && !(await this.has(roomId)); time++) await setTimeout(LISTED.every);
    return false;
  }

  /** Lists a room and waits for all processes to see it, so that none creates another for the next player. */
  async #list(room: IRoomCache): Promise<void> {
    const { roomId } = room;
    this.#unlisted.delete(room);
    this.#rooms.set(roomId, room);
    this.#checking ??= setInterval(() => void this.#check(), CHECKED).unref();
    try {
      this.#everywhere ??= this.#presence().then((presence) => presence.owned().acknowledged("all", KNOWN));
      await this.#write(await this.#everywhere, room);
    } catch (error) {
      if (isKept(error as HeadcountError)) return;
      if (this.#rooms.get(roomId) === room) this.#rooms.delete(roomId);
      throw error;
    }
  }

  async #write(presence: Presence, room: IRoomCache): Promise<boolean> {
    if (this.#unlisted.has(room)) return false;
    await presence.hset(ROOMS, room.roomId, write(room));
    return true;
  }

  /** Restores listings that another process removed because it took this one for dead while it was only paused. */
  async #check(): Promise<void> {
    try {
      for (const room of this.#rooms.values()) if (!(await this.has(room.roomId))) await this.persist(room);
    } catch (error) {
      clearInterval(this.#checking);
      this.#checking = undefined;
      this.#tell("this process does not list its rooms any more", error);
    }
  }

  #tell(what: string, error: unknown): false {
    if (!this.#hasEnded) warn(what, error);
    return false;
  }

  /** Creates or updates a room's listing. A room without an id is still being created, and is listed later. */
  async persist(room: IRoomCache, create = false): Promise<boolean> {
    if (!room.roomId) return false;
    if (create) {
      await this.#list(room);
      return true;
    }
    try {
      return await this.#write((await this.#presence()).owned(), room);
    } catch (error) {
      return this.#tell(`the listing of the room ${room.roomId} stays as it was`, error);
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
      const removed = await presence.hdel(ROOMS, roomId);
      await presence.del(claim(roomId));
      return removed > 0;
    } catch (error) {
      return this.#tell(`the room ${roomId} may still be listed`, error);
    }
  }

  async cleanup(processId: string): Promise<void> {
    const rooms = await this.query<IRoomCache>({ processId });
    await Promise.all(rooms.map((room) => this.remove(room.roomId)));
  }

  async clear(): Promise<void> {
    await Promise.all((await this.#all()).map(({ room }) => this.remove(room.roomId)));
  }

  /** Shuts down the presence too: Colyseus awaits its driver before exiting, but not its presence. */
  shutdown(): Promise<void> {
    this.#hasEnded = true;
    clearInterval(this.#checking);
    return this.#of.shutdown();
  }
}
