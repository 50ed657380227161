// The link between Colyseus' matchmaker and the native hosts of a process's durable rooms.
//
// The native hosts decide where each room runs. This file creates the Colyseus rooms that they start, and makes
// matchmaking wait while a room moves.
import { createError } from "../../errors.js";
import type { Node } from "../../node.js";
import type { RoomClaim, RoomHost, RoomStatus } from "../../native/room-host.js";
import { claim as claimId, claimKey } from "../driver/claim.js";
import type { DurableRooms, HeadcountDriver } from "../driver/index.js";
import { isForwarding } from "../forwarding/index.js";
import type { ListingIndex } from "../driver/listing-index.js";
import type { Listing } from "../driver/listing.js";
import { warn, warnRarely } from "../warnings.js";
import {
  type HostedRoom,
  type Restoration,
  type RoomOwner,
  type RoomSettings,
  UNLOAD_TIMEOUT_MS,
  idIsTaken,
  messageOf,
  withTimeout,
} from "./hosted-room.js";
import {
  type MatchMaker,
  failRequest,
  isAccepting,
  isShuttingDown,
  processTopic,
  roomTopic,
} from "./internals/core.js";
import { ListingKeeper } from "./listing-keeper.js";
import { parseSnapshot } from "./snapshot/index.js";
import { outsideRooms, reportCrashes } from "./supervisor.js";
import { clearInterval, performance, setInterval, sleep } from "../../timers.js";

/** How often the host looks for room names that have been defined, and for a shutdown. */
const CHECK_INTERVAL_MS = 100;

/** How much longer than its own timeouts a room may take to move. A process that shuts down moves all its rooms at once. */
const MOVE_MARGIN_MS = 5_000;

/** How long a process that is shutting down waits for its claims to be released. Its lease ends with it anyway. */
const RELEASE_TIMEOUT_MS = 3_000;

/** How long a request for a particular room waits while that room moves. */
const MOVE_TIMEOUT_MS = 10_000;
const MOVE_POLL_MS = 10;

/** The hash whose fields are the names of the persistent nodes. A field with a space is not a name. */
const PERSISTENT_NODES_KEY = "headcount:disks";

type Definition = Pick<
  RoomSettings,
  "capacity" | "backupNodes" | "snapshotVersion" | "handoverTimeout" | "hookTimeout" | "moveAfterStall" | "isLobby"
>;

export interface HostOptions {
  matchMaker: MatchMaker;
  driver: HeadcountDriver;
  /** Returns the settings of each name under which a durable class is defined. */
  definitions: () => Map<string, Definition>;
  /** Creates a room in this process, and restores it. */
  restore: (name: string, restoration: Restoration) => Promise<unknown>;
}

export class Host implements DurableRooms, RoomOwner {
  readonly #options: HostOptions;
  readonly #opened: Promise<void>;
  #node!: Node;
  #listings!: ListingIndex;
  /** By room name. */
  readonly #nativeHosts = new Map<string, RoomHost>();
  /** By room name, the native hosts that have begun to host. */
  readonly #hosting = new Map<string, Promise<RoomHost>>();
  readonly #byListing = new WeakMap<Listing, HostedRoom>();
  /** The rooms that have a claim, by id. */
  readonly #rooms = new Map<string, HostedRoom>();
  /** The rooms that wait for their first claim, by id. */
  readonly #creating = new Map<string, { room: HostedRoom; snapshot: string }>();
  /** The rooms that have ended, until their `onDispose` has finished. */
  readonly #disposing = new Set<HostedRoom>();
  /** By room id, the callers of `move` that wait for the room to run again. */
  readonly #moves = new Map<string, { resolve: (room: HostedRoom) => void; reject: (error: Error) => void }>();
  #isDraining = false;
  #hasReportedColdStart = false;
  #isClosed = false;

  constructor(options: HostOptions) {
    this.#options = options;
    options.driver.durableRooms = this;
    this.#opened = outsideRooms(() => this.#open());
    this.#opened.catch((error: unknown) => this.#warn("could not start hosting durable rooms", error));
  }

  async #open(): Promise<void> {
    const { driver, matchMaker } = this.#options;
    this.#listings = await driver.listings();
    this.#node = await driver.node;
    const keeper = new ListingKeeper({
      driver,
      matchMaker,
      listings: this.#listings,
      rooms: this.#rooms,
      statusOf: (listing) => this.#statusOf(listing),
    });
    const check = (): void =>
      void Promise.all([this.#hostDefinedRooms(), keeper.check()]).catch((error: unknown) =>
        this.#warn("could not check the durable rooms", error),
      );
    const timer = setInterval(check, CHECK_INTERVAL_MS).unref();
    this.#node.once("end", () => {
      this.#isClosed = true;
      clearInterval(timer);
      for (const room of this.#rooms.values()) room.unload("aborted");
      for (const host of this.#nativeHosts.values()) host.close();
      for (const { reject } of this.#moves.values()) reject(createError("CLOSED", "this node has left the cluster"));
    });
    check();
  }

  // ---- Native hosts

  /** Hosts also the names of which no room is ever created here, because it must adopt those of other processes. */
  async #hostDefinedRooms(): Promise<void> {
    const { matchMaker, driver, definitions } = this.#options;
    // Tests set Colyseus up again with a new driver.
    if (isShuttingDown(matchMaker) || matchMaker.driver !== driver) {
      this.shuttingDown();
      return;
    }
    const names = [...definitions().keys()].filter((name) => !this.#hosting.has(name));
    if (names.length === 0 || !isAccepting(matchMaker)) return;
    if (this.#nativeHost(names[0] as string).hasSubscriber(processTopic(matchMaker)))
      await Promise.all(names.map((name) => this.#host(name)));
  }

  #nativeHost(name: string): RoomHost {
    const host = this.#nativeHosts.get(name) ?? this.#node.roomHost(name);
    this.#nativeHosts.set(name, host);
    return host;
  }

  #host(name: string): Promise<RoomHost> {
    const begin = async (): Promise<RoomHost> => {
      const host = this.#nativeHost(name);
      const { capacity, backupNodes, snapshotVersion, handoverTimeout, hookTimeout, moveAfterStall } = this.#options
        .definitions()
        .get(name) as Definition;
      if (this.#isDraining) host.drain().catch(() => undefined);
      await host.host({
        capacity,
        backupNodes,
        snapshotVersion,
        moveAfterStall,
        moveTimeout: handoverTimeout + hookTimeout + UNLOAD_TIMEOUT_MS + MOVE_MARGIN_MS,
        start: (claim, snapshot) => this.#start(name, claim, snapshot),
      });
      return host;
    };
    const hosting = this.#hosting.get(name) ?? begin();
    this.#hosting.set(name, hosting);
    return hosting;
  }

  async drain(): Promise<void> {
    this.#isDraining = true;
    await this.#opened;
    const drain = async ([name, { isLobby }]: [string, Definition]): Promise<void> => {
      const drained = (await this.#host(name)).drain();
      // A lobby lasts as long as anyone looks at it, and loses nothing in a move.
      if (isLobby) drained.catch(() => undefined);
      else await drained;
    };
    await Promise.all([...this.#options.definitions()].map(drain));
  }

  shuttingDown(): void {
    reportCrashes(false);
    for (const host of this.#nativeHosts.values()) void host.stop();
    for (const room of this.#disposing) void room.finishDisposal();
  }

  async settled(): Promise<void> {
    if (!isShuttingDown(this.#options.matchMaker)) return;
    this.shuttingDown();
    await withTimeout(Promise.all([...this.#nativeHosts.values()].map((host) => host.stop())), RELEASE_TIMEOUT_MS);
    await Promise.all([...this.#disposing].map((room) => room.finishDisposal()));
  }

  // ---- Starting rooms

  get isForwarding(): boolean {
    return isForwarding(this.#options.driver);
  }

  async starting(room: HostedRoom): Promise<void> {
    this.#byListing.set(room.listing, room);
    if (room.claim) this.#rooms.set(room.claim.roomId, room);
    await this.#opened;
  }

  stopped(room: HostedRoom): void {
    const roomId = room.claim?.roomId ?? "";
    if (this.#rooms.get(roomId) === room) this.#rooms.delete(roomId);
    if (!room.disposed) return;
    this.#disposing.add(room);
    void room.disposed.then(() => this.#disposing.delete(room));
  }

  mayList(listing: Listing): boolean {
    return this.#byListing.get(listing)?.isActive ?? true;
  }

  async record(listing: Listing): Promise<boolean> {
    const { driver } = this.#options;
    const { roomId } = listing;
    const room = this.#byListing.get(listing);
    if (!room)
      throw createError(
        "ERR",
        `the listing of the room ${roomId} is marked as durable, but its class is not; remove the field \`durable\``,
      );
    // A restored room is listed when it can take clients.
    if (room.claim) return true;
    try {
      const isNew = await this.#create(room, roomId);
      if (this.#rooms.get(roomId) === room) {
        await driver.persist(listing);
        await driver.replicate();
      } else if (isNew) {
        room.checkLoaded();
        // Another process runs it. Colyseus 0.17 returns this listing, and later versions look the room up.
        room.unload();
        Object.assign(listing, (await driver.findByIds([roomId])).get(roomId));
        return false;
      } else if (room.isDiscardedIfTaken) {
        return false;
      } else {
        throw createError("ERR", idIsTaken(roomId));
      }
      room.checkLoaded();
      return true;
    } catch (error) {
      room.unload("ended");
      return failRequest(error);
    }
  }

  /** Resolves once a room with this id runs, here or elsewhere, with whether there was none before. */
  async #create(room: HostedRoom, roomId: string): Promise<boolean> {
    const { name } = room.listing;
    const host = await this.#host(name);
    const listed = this.#listings.read(roomId)?.room;
    const wasClaimed = host.status(roomId) !== "absent";
    const hasEnded = (): boolean => wasClaimed && host.status(roomId) === "absent";
    const isInUse =
      this.#creating.has(roomId) || wasClaimed || (listed !== undefined && !(listed.durable && listed.name === name));
    // Rooms with different names have different native hosts, so an id that the game has chosen needs a claim of its own.
    const isChosen = roomId !== room.generatedId;
    const isNew = !isInUse && (!isChosen || (await claimId(this.#node, roomId)));
    try {
      if (isNew) {
        const snapshot = room.takeSnapshot(false);
        this.#creating.set(roomId, { room, snapshot });
        await host.create(roomId, snapshot);
      }
      await this.#waitFor(roomId, () => room.claim !== undefined || this.#isReachable(roomId) || hasEnded());
      // The id belonged to a room that was ending.
      if (!this.#isClosed && hasEnded()) return await this.#create(room, roomId);
      if (!room.claim && !this.#listings.peek(roomId))
        throw new Error(`no process has started the room ${roomId} in time; try again`);
      return isNew;
    } catch (error) {
      if (isNew && isChosen) await this.#node.presence.del(claimKey(roomId));
      if ((error as { code?: string }).code !== "NOTSENT") throw error;
      warnRarely(`create ${name}`, `could not create a room "${name}": ${messageOf(error)}`);
      throw new Error("no server can take another room at the moment; try again later", { cause: error });
    } finally {
      if (isNew) this.#creating.delete(roomId);
    }
  }

  #start(name: string, claim: RoomClaim, snapshot: string): void {
    const { roomId } = claim;
    this.#rooms.get(roomId)?.lose();
    const creating = this.#creating.get(roomId);
    if (creating?.snapshot === snapshot && !creating.room.claim) {
      if (creating.room.start(claim)) this.#rooms.set(roomId, creating.room);
    } else if (isShuttingDown(this.#options.matchMaker)) {
      this.shuttingDown();
      claim.exit("aborted");
    } else {
      void this.#restore(name, claim, snapshot);
    }
  }

  async #restore(name: string, claim: RoomClaim, snapshot: string): Promise<void> {
    const { driver, matchMaker, restore } = this.#options;
    const { roomId } = claim;
    try {
      await restore(name, { claim, snapshot: parseSnapshot(snapshot) });
      const room = this.#rooms.get(roomId);
      if (room?.claim !== claim || !room.start(claim)) throw new Error("it stopped while it was being restored");
      room.trySave();
      await driver.persist(room.listing);
      this.#moves.get(roomId)?.resolve(room);
    } catch (error) {
      const room = this.#rooms.get(roomId);
      if (room?.claim === claim) room.unload();
      if (isShuttingDown(matchMaker)) this.shuttingDown();
      const isUnreadable = claim.isValid && !isShuttingDown(matchMaker);
      if (isUnreadable)
        warnRarely(
          `restore ${name}`,
          `could not restore the room ${roomId}; its snapshot is kept for a process that can: ${messageOf(error)}`,
        );
      claim.exit(isUnreadable ? "unreadable" : "aborted", messageOf(error));
      this.#moves.get(roomId)?.reject(createError("ERR", `could not restore the room ${roomId}: ${messageOf(error)}`));
    }
  }

  /** Stops a room as for a deploy. Its native host has no other target for it, and so restores it here. */
  async move(room: HostedRoom): Promise<HostedRoom> {
    const { roomId } = room.room;
    if (!room.isActive || room.isMoving)
      throw createError(
        "CLOSED",
        `the room ${roomId} is not running in this process; it is still being created, has ended or is moving`,
      );
    // A room that cannot be saved would fail.
    await room
      .saveAndWait()
      .catch((error: unknown) =>
        (error as { outcome?: string }).outcome === "unconfirmed" ? undefined : Promise.reject(error as Error),
      );
    const restored = new Promise<HostedRoom>((resolve, reject) => this.#moves.set(roomId, { resolve, reject }));
    try {
      restored.catch(() => undefined);
      await room.move();
      if (!(await withTimeout(restored, MOVE_TIMEOUT_MS)))
        throw createError(
          "ERR",
          `the room ${roomId} was not restored in this process within ${String(MOVE_TIMEOUT_MS)} ms; it has ended, failed or moved to another`,
        );
      return await restored;
    } finally {
      this.#moves.delete(roomId);
    }
  }

  // ---- Matchmaking

  isLeaving(roomId: string): boolean {
    return this.#rooms.get(roomId)?.isMoving ?? false;
  }

  isSuperseded(roomId: string): boolean {
    return this.#rooms.get(roomId)?.mayRun() === false;
  }

  isSuspended(roomId: string): boolean {
    return typeof this.#status(roomId) === "object";
  }

  isUnavailable(roomId: string): boolean {
    const status = this.#status(roomId);
    return status === "stalled" || typeof status === "object";
  }

  async whileMoving(roomId: string): Promise<void> {
    await this.#opened;
    await this.#waitFor(
      roomId,
      () =>
        this.#rooms.get(roomId)?.isActive === true || this.#isReachable(roomId) || this.#status(roomId) === "absent",
    );
  }

  /** Polls until `isDone`, or for a limited time. Rejects if the room is suspended. */
  async #waitFor(roomId: string, isDone: () => boolean): Promise<void> {
    const deadline = performance.now() + MOVE_TIMEOUT_MS;
    while (!this.#isClosed && !isDone() && performance.now() < deadline) {
      const status = this.#status(roomId);
      // The message is for players, so it names no node.
      if (typeof status === "object")
        throw new Error(
          `the room ${roomId} is waiting for a server that has not restarted; try again in ${String(Math.max(1, Math.ceil(status.suspendedMs / 1000)))} s`,
        );
      await sleep(MOVE_POLL_MS);
    }
  }

  /** Whether a room is listed, and a process takes its requests. Those to a stalled one time out by themselves. */
  #isReachable(roomId: string): boolean {
    const listing = this.#listings.peek(roomId);
    if (!listing?.durable) return listing !== undefined;
    const status = this.#statusOf(listing);
    return (
      (status === "claimed" || status === "stalled") && this.#nativeHost(listing.name).hasSubscriber(roomTopic(roomId))
    );
  }

  #status(roomId: string): RoomStatus {
    // The driver may ask before this host has the node.
    const listing = this.#isClosed || !(this.#node as Node | undefined) ? undefined : this.#listings.peek(roomId);
    return listing?.durable ? this.#statusOf(listing) : "absent";
  }

  #statusOf({ name, roomId }: Listing): RoomStatus {
    const status = this.#nativeHost(name).status(roomId);
    if (typeof status === "object" && !this.#hasReportedColdStart) {
      this.#hasReportedColdStart = true;
      warnOfColdStart(this.#node).catch(() => undefined);
    }
    return status;
  }

  #warn(message: string, error: unknown): void {
    if (!this.#isClosed && (error as { code?: string }).code !== "CLOSED")
      warnRarely(message, `${message}: ${messageOf(error)}`);
  }
}

async function warnOfColdStart(node: Node): Promise<void> {
  const present = new Set(node.members().flatMap(({ name, state }) => (state === "gone" ? [] : [name])));
  const missing = Object.keys(await node.presence.hgetall(PERSISTENT_NODES_KEY)).filter(
    (name) => !present.has(name) && !name.includes(" "),
  );
  const commands = missing.map((name) => `\`npx headcount ask ${node.me().address} FORGET ${name}\``).join(" and ");
  warn(
    `durable rooms wait up to 60 s for missing persistent nodes, whose files may be newer; start ${missing.join(" and ")}, or, for a node that will not return, run ${commands}`,
  );
}
