// Upkeep of the listings of durable rooms, which outlive the process that wrote them.
import type { RoomStatus } from "../../native/room-host.js";
import type { HeadcountDriver } from "../driver/index.js";
import type { IndexEntry, ListingIndex } from "../driver/listing-index.js";
import type { Listing } from "../driver/listing.js";
import { warnRarely } from "../warnings.js";
import type { HostedRoom } from "./hosted-room.js";
import { LOBBY_TOPIC, type MatchMaker } from "./internals/core.js";
import { performance } from "../../timers.js";

/** How often each listing is checked, unless there are so many that this takes longer. */
const ROUND_INTERVAL_MS = 1_000;

/** How many listings one call of `check` looks at. */
const BATCH_SIZE = 200;

/** How long a room must be absent before its listing is removed. A listing may replicate faster than its claim. */
const REMOVAL_DELAY_MS = 2_000;

/** How long a room must be without a responsive host before its listing is locked. Full hosts wait four seconds before they adopt it. */
const LOCK_DELAY_MS = 5_000;

export interface KeeperOptions {
  driver: HeadcountDriver;
  matchMaker: MatchMaker;
  listings: ListingIndex;
  /** The rooms of this process, by id. */
  rooms: ReadonlyMap<string, HostedRoom>;
  statusOf: (listing: Listing) => RoomStatus;
}

export class ListingKeeper {
  readonly #options: KeeperOptions;
  /** Since when each version of a listing has had its status. */
  readonly #observed = new WeakMap<Listing, { status: RoomStatus; since: number }>();
  /** The listings that the current round has not reached. */
  #remaining: IndexEntry[] = [];
  #roundStartedAt = -Infinity;

  constructor(options: KeeperOptions) {
    this.#options = options;
  }

  async check(): Promise<void> {
    const now = performance.now();
    if (this.#remaining.length === 0 && now - this.#roundStartedAt >= ROUND_INTERVAL_MS) {
      this.#roundStartedAt = now;
      this.#remaining = [...(await this.#options.listings.candidates({ durable: true }))].filter(
        ({ room }) => room.durable,
      );
      await this.#repairOwn();
    }
    for (const { room } of this.#remaining.splice(-BATCH_SIZE))
      if (!this.#options.rooms.has(room.roomId)) await this.#checkForeign(room, now);
  }

  /** Another process may have removed or locked a listing while this one was paused or partitioned. */
  async #repairOwn(): Promise<void> {
    const { driver, listings, rooms } = this.#options;
    for (const [roomId, { listing }] of rooms) {
      const { processId, locked } = listings.peek(roomId) ?? {};
      if (processId !== listing.processId || locked !== listing.locked) await driver.persist(listing);
    }
  }

  /** A suspended room is left alone: a write could bring back a listing that the missing node has deleted. */
  async #checkForeign(listing: Listing, now: number): Promise<void> {
    const { driver, matchMaker, listings, statusOf } = this.#options;
    const { roomId, name } = listing;
    if (listings.peek(roomId) !== listing) return;
    const status = statusOf(listing);
    const earlier = this.#observed.get(listing);
    const since = earlier?.status === status ? earlier.since : now;
    this.#observed.set(listing, { status, since });
    if (status === "stalled" && earlier?.status !== status) {
      warnRarely(
        `stalled ${name}`,
        `matchmaking skips the room ${roomId}, because the event loop of its process ${listing.processId} has stalled; restart that process if it does not recover`,
      );
    }
    if (status === "absent" && now - since >= REMOVAL_DELAY_MS) {
      // It has failed, was discarded, or ended just before its process crashed.
      if (await driver.remove(roomId)) await matchMaker.presence.publish(LOBBY_TOPIC, `${roomId},1`);
    } else if ((status === "unclaimed" || status === "stalled") && now - since >= LOCK_DELAY_MS && !listing.locked) {
      if (status === "unclaimed")
        warnRarely(
          `no process ${name}`,
          `no process can run the room ${roomId}; it waits for one that defines "${name}" as durable and can restore it`,
        );
      // This also hides it from queries. Its host writes the listing again.
      await driver.update({ ...listing }, { $set: { locked: true } });
    }
  }
}
