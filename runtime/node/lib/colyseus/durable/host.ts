// The host of a process's durable rooms: it claims new rooms, and adopts those whose host has left or lost its lease.
//
// It keeps a copy of all claims. A room is an *orphan* if its claim is released or names a term that has ended.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import { type HeadcountError, createError } from "../../errors.js";
import type { Node } from "../../node.js";
import type { DurableRooms, HeadcountDriver } from "../driver.js";
import type { Listing } from "../listing.js";
import { warn } from "../warnings.js";
import { ColdStart } from "./cold-start.js";
import { type HostedRoom, type Ownership, type Restoration, type RoomOwner, deleteRoom } from "./hosted-room.js";
import { type MatchMaker, failRequest, isAccepting, isShuttingDown, processTopic } from "./internals.js";
import { Term, hasTermEnded, isLeaseVisible, watchLeases } from "./lease.js";
import { plan } from "./placement.js";
import { parseSnapshot } from "./snapshot.js";
import { type Claim, RoomStore, makeClaim, nextEpoch } from "./store.js";

/** How often the host looks for orphans. It also does so at once when a claim is released or a lease ends. */
const CHECK_INTERVAL_MS = 250;

/** How often the listings of this host's rooms are checked, and its announcement is updated. */
const REPAIR_INTERVAL_MS = 1_000;

/** The time between two sweeps for snapshots without a claim. */
const SWEEP_INTERVAL_MS = 15_000;

/** How long an orphan is left to the host that the plan names. After that, any host adopts it. */
const PLAN_TIMEOUT_MS = 2_000;

/** How long a host waits before it tries again to restore a room that no host could. */
const RETRY_INTERVAL_MS = 10_000;

/** How long a process that is shutting down waits for its claims to be released. Its lease ends with it anyway. */
const RELEASE_TIMEOUT_MS = 3_000;
const RELEASE_POLL_MS = 5;

/** How long a request for a particular room waits while that room moves. */
const MOVE_TIMEOUT_MS = 10_000;
const MOVE_POLL_MS = 25;

/** How long the same warning is not repeated. */
const WARNING_INTERVAL_MS = 10_000;

const MAX_CONCURRENT_ADOPTIONS = 100;

export interface HostOptions {
  matchMaker: MatchMaker;
  driver: HeadcountDriver;
  /** Returns the names under which durable classes are defined. */
  names: () => string[];
  /** Creates a room in this process, and restores it. */
  restore: (restoration: Restoration) => Promise<unknown>;
}

export class Host implements DurableRooms, RoomOwner {
  /** Resolves when the host has loaded the claims. */
  readonly #opened: Promise<void>;
  readonly #options: HostOptions;
  #node!: Node;
  #store!: RoomStore;
  #term: Promise<Term> | undefined;
  /** The result of `#term`, once it has one. */
  #currentTerm: Term | undefined;
  readonly #claims = new Map<string, Claim>();
  /** Room ids by the term in their claim. */
  readonly #byTerm = new Map<string | null, Set<string>>();
  readonly #byListing = new WeakMap<Listing, HostedRoom>();
  /** The rooms that have a claim of this host, by id. */
  readonly #rooms = new Map<string, HostedRoom>();
  /** Unfinished changes of claims, by room id. */
  readonly #pending = new Map<string, Promise<unknown>>();
  /** When each orphan was first seen, by the text of its claim. */
  #orphanedAt = new Map<string, number>();
  #coldStart: ColdStart | undefined;
  #unclaimedAtLastSweep = new Set<string>();
  #repairedAt = -Infinity;
  #sweptAt = -Infinity;
  readonly #warnings = new Set<string>();
  #warningsSince = -Infinity;
  #isChecking = false;
  #isCheckDue = false;
  #isClosed = false;

  constructor(options: HostOptions) {
    this.#options = options;
    options.driver.durableRooms = this;
    this.#opened = this.#open();
    this.#opened.catch((error: unknown) => this.#warn("could not start hosting durable rooms", error));
  }

  async #open(): Promise<void> {
    this.#node = await this.#options.driver.node;
    this.#store = new RoomStore(this.#node.presence);
    const timer = setInterval(() => this.#check(), CHECK_INTERVAL_MS).unref();
    this.#node.once("end", () => {
      this.#isClosed = true;
      clearInterval(timer);
      for (const room of this.#rooms.values()) room.unload(false);
    });
    const onGap = (): void => void this.#readAllClaims().catch((error: unknown) => this.#warn("could not read the claims of durable rooms", error));
    const onChange = async (roomId: string): Promise<void> => {
      await this.#readClaim(roomId);
      // The plan changes with each room that is adopted.
      if (this.#claims.get(roomId)?.term === null || this.#orphanedAt.size > 0) this.#check();
    };
    await this.#store.watchClaims((roomId) => void onChange(roomId), onGap);
    await watchLeases(this.#node.presence, () => this.#check());
    await this.#readAllClaims();
    this.#coldStart = await ColdStart.begin(this.#node, this.#store, [...this.#claims.values()]);
    this.#check();
  }

  /** Returns the current term, and begins a new one if that has ended. */
  async #validTerm(): Promise<Term> {
    const ended = this.#currentTerm;
    if (ended && !ended.isValid) {
      this.#term = this.#currentTerm = undefined;
      ended.release();
      this.#warn("this process has lost its lease, because it was paused or partitioned; its durable rooms resume wherever they are adopted");
      for (const room of this.#rooms.values()) room.unload();
      await this.#store.withdraw(ended.name);
    }
    return (this.#term ??= Term.begin(this.#node).then(async (term) => {
      await term.refresh();
      this.#repairedAt = -Infinity;
      return (this.#currentTerm = term);
    }).catch((error: unknown) => {
      this.#term = undefined;
      throw error;
    }));
  }

  /** Whether no more than half of the nodes are up, so that the others may be running on the far side of a partition. */
  #isInDoubt(): boolean {
    const members = this.#node.members();
    return members.filter(({ state }) => state === "up").length * 2 <= members.length;
  }

  // ---- This host's rooms

  async starting(room: HostedRoom): Promise<void> {
    this.#byListing.set(room.listing, room);
    if (room.ownership) this.#rooms.set(room.ownership.claim.roomId, room);
    await this.#opened;
  }

  mayList(listing: Listing): boolean {
    return this.#byListing.get(listing)?.isActive ?? true;
  }

  async record(listing: Listing): Promise<boolean> {
    const room = this.#byListing.get(listing);
    if (!room) throw createError("ERR", `the listing of the room ${listing.roomId} is marked as durable, but its class is not; remove the field \`durable\``);
    // An adopted room is listed when it can take clients.
    if (room.ownership) return true;
    try {
      const { roomId } = listing;
      // The id of a room that has just ended is free once its claim is deleted.
      while (this.#pending.has(roomId)) await this.#pending.get(roomId);
      if (await this.#track(roomId, this.#claimNewRoom(room))) return true;
      room.ownership = undefined;
      // Colyseus looks the other room up at once.
      await this.whileMoving(roomId);
      if (room.isDiscardedIfTaken) return false;
      throw createError("ERR", `a room with the id ${roomId} already exists; join it with joinById`);
    } catch (error) {
      room.unload(false);
      return failRequest(error);
    }
  }

  async #claimNewRoom(room: HostedRoom): Promise<boolean> {
    const { roomId, roomName: name } = room.room;
    const store = this.#store;
    const term = await this.#validTerm();
    const isDoubtful = this.#isInDoubt();
    const claim = makeClaim({ roomId, name, birth: randomUUID(), epoch: nextEpoch(0, isDoubtful), term: term.name, isDoubtful, failedOn: [] });
    if (!(await store.claim(roomId)) && (await this.#options.driver.has(roomId))) return false;
    room.ownership = { store, term, claim };
    await store.addToIndex(claim);
    await room.save(false);
    if (!(await store.replaceClaim(roomId, undefined, claim))) {
      await store.deleteSnapshots(claim);
      return false;
    }
    room.start();
    this.#rooms.set(roomId, room);
    await this.#options.driver.persist(room.listing);
    // Waiting for this snapshot also waits for the listing, so that no process creates a second room for the next player.
    await room.trySave(true);
    room.checkLoaded();
    return true;
  }

  stopped(room: HostedRoom, settled: Promise<void>): void {
    const { roomId } = room.ownership?.claim ?? room.room;
    const reported = settled.catch((error: unknown) => this.#warn(`could not give up the claim of the room ${roomId}; it will be adopted`, error));
    if (this.#rooms.get(roomId) !== room) return;
    this.#rooms.delete(roomId);
    void this.#track(roomId, Promise.allSettled([this.#pending.get(roomId), reported]));
  }

  #track<Result>(roomId: string, change: Promise<Result>): Promise<Result> {
    const tracked: Promise<unknown> = Promise.allSettled([change]).then(() => this.#pending.get(roomId) === tracked && this.#pending.delete(roomId));
    this.#pending.set(roomId, tracked);
    return change;
  }

  async settled(): Promise<void> {
    if (!isShuttingDown(this.#options.matchMaker)) return;
    const deadline = performance.now() + RELEASE_TIMEOUT_MS;
    while (this.#pending.size + this.#rooms.size > 0 && performance.now() < deadline) {
      // Colyseus does not shut down rooms that were still being created.
      for (const room of this.#rooms.values()) room.shuttingDown();
      await sleep(RELEASE_POLL_MS);
    }
  }

  isLeaving(roomId: string): boolean {
    return this.#rooms.get(roomId)?.isMoving ?? false;
  }

  isSuspended(roomId: string): boolean {
    return this.#coldStart?.suspends(this.#claims.get(roomId)) ?? false;
  }

  async whileMoving(roomId: string): Promise<void> {
    await this.#opened;
    // The message is for players, so it names no node.
    if (this.isSuspended(roomId)) throw new Error(`the room ${roomId} is waiting for a server that has not restarted; try again in ${String(this.#coldStart?.secondsLeft)} s`);
    const deadline = performance.now() + MOVE_TIMEOUT_MS;
    while (!this.#rooms.get(roomId)?.isActive && !this.#isClosed && performance.now() < deadline) {
      const claim = await this.#store.claim(roomId);
      if (!claim) return;
      const host = claim.term === null ? undefined : (await this.#store.hosts()).get(claim.term);
      const listing = (await this.#options.driver.findByIds([roomId])).get(roomId);
      if (host && host.processId === listing?.processId) return;
      await sleep(MOVE_POLL_MS);
    }
  }

  // ---- Claims

  async #readAllClaims(): Promise<void> {
    const roomIds = new Set([...this.#claims.keys(), ...(await this.#store.index()).map(({ roomId }) => roomId)]);
    await Promise.all([...roomIds].map((roomId) => this.#readClaim(roomId)));
  }

  async #readClaim(roomId: string): Promise<void> {
    try {
      const claim = await this.#store.claim(roomId);
      const old = this.#claims.get(roomId);
      const oldIds = old && this.#byTerm.get(old.term);
      if (oldIds?.delete(roomId) && oldIds.size === 0) this.#byTerm.delete((old as Claim).term);
      this.#claims.delete(roomId);
      if (claim) {
        this.#claims.set(roomId, claim);
        this.#byTerm.set(claim.term, (this.#byTerm.get(claim.term) ?? new Set<string>()).add(roomId));
      }
      await this.#defend(roomId);
    } catch (error) {
      this.#warn(`could not read the claim of the room ${roomId}`, error);
    }
  }

  /** Decides which side keeps a room when its claim has changed under a valid term, as it does when a partition heals. */
  async #defend(roomId: string): Promise<void> {
    const room = this.#rooms.get(roomId);
    const other = await this.#store.claim(roomId);
    if (!room?.isActive || this.#pending.has(roomId)) return;
    const ownership = room.ownership as Ownership;
    const { claim } = ownership;
    if (other?.text === claim.text) return;
    const isOursStronger = other ? other.isDoubtful || (claim.epoch > other.epoch && !claim.isDoubtful) : true;
    if (!isOursStronger) {
      this.#warn(`the room ${roomId} also ran on the other side of a partition; this instance stops, and its clients reconnect to the other`);
      room.unload(false);
      return;
    }
    const next = makeClaim({ ...claim, isDoubtful: false, epoch: nextEpoch(Math.max(claim.epoch, other?.epoch ?? 0), false) });
    const reclaim = async (): Promise<void> => {
      if (!(await this.#store.replaceClaim(roomId, other, next))) return;
      ownership.claim = next;
      await this.#store.addToIndex(next);
      if (await room.trySave(true)) await this.#store.deleteEpochs(next, (await this.#store.load(next)).epochs);
    };
    await this.#track(roomId, reclaim());
  }

  // ---- Adoption

  #check(): void {
    this.#isCheckDue = true;
    if (this.#isChecking || this.#isClosed) return;
    this.#isChecking = true;
    const run = async (): Promise<void> => {
      await this.#opened;
      this.#isCheckDue = false;
      const isLeaving = isShuttingDown(this.#options.matchMaker);
      // A node that is leaving ends its term, which is no reason for a warning or for a new one.
      const term = isLeaving ? this.#currentTerm : await this.#validTerm();
      if (!term) return;
      const now = performance.now();
      if (isLeaving || now - this.#repairedAt >= REPAIR_INTERVAL_MS) await this.#repair(term, now);
      if (now - this.#sweptAt >= SWEEP_INTERVAL_MS) await this.#sweep(term, now);
      if (!isLeaving) await this.#adoptOrphans(term, now);
    };
    const finish = (error?: unknown): void => {
      this.#isChecking = false;
      if (error === undefined && this.#isCheckDue) this.#check();
      else if (error !== undefined && !isTransient(error)) this.#warn("could not check for durable rooms to adopt", error);
    };
    // In a later turn of the event loop, so that one run handles many changes.
    setImmediate(() => void run().then(finish, finish));
  }

  async #repair(term: Term, now: number): Promise<void> {
    const { matchMaker, driver, names } = this.#options;
    const createsRooms = isAccepting(matchMaker) && (await this.#node.presence.channels(processTopic(matchMaker))).length > 0;
    await this.#store.announce(term.name, { processId: matchMaker.processId, names: createsRooms ? names() : [] });
    // Until Colyseus has started, repeat this with each check.
    if (matchMaker.state) this.#repairedAt = now;
    const listings = await driver.listings();
    for (const [roomId, room] of this.#rooms) {
      const { processId, locked } = listings.peek(roomId) ?? {};
      if (this.#claims.get(roomId)?.text !== room.ownership?.claim.text) await this.#defend(roomId);
      else if (processId !== room.listing.processId || locked !== room.listing.locked) await driver.persist(room.listing);
    }
  }

  async #findOrphans(term: Term): Promise<Claim[]> {
    const { presence } = this.#store;
    const orphans: Claim[] = [];
    for (const [name, roomIds] of [...this.#byTerm]) {
      // A claim of this term has no room if a change of it failed with an unknown outcome.
      const mayBeOrphans = name === term.name ? roomIds.size > this.#rooms.size : name === null || (!(await isLeaseVisible(presence, name)) && (await hasTermEnded(presence, name)));
      if (mayBeOrphans) for (const roomId of roomIds) orphans.push(this.#claims.get(roomId) as Claim);
    }
    return orphans.filter(({ roomId }) => !this.#rooms.has(roomId));
  }

  async #adoptOrphans(term: Term, now: number): Promise<void> {
    await this.#coldStart?.update();
    const orphans = (await this.#findOrphans(term)).filter((orphan) => !this.#coldStart?.suspends(orphan));
    const orphanedAt = this.#orphanedAt;
    this.#orphanedAt = new Map(orphans.map(({ text }) => [text, orphanedAt.get(text) ?? now]));
    if (orphans.length === 0) return;

    const hosts = await this.#store.hosts();
    const targets = plan(orphans, [...hosts].map(([name, { names }]) => ({ term: name, names, load: this.#byTerm.get(name)?.size ?? 0 })));
    for (const orphan of orphans) {
      const { roomId, name, failedOn } = orphan;
      const waited = now - (this.#orphanedAt.get(orphan.text) ?? now);
      const target = targets.get(roomId);
      const timeout = failedOn.includes(term.name) ? RETRY_INTERVAL_MS : PLAN_TIMEOUT_MS;
      if (this.#pending.has(roomId)) continue;
      if (hosts.get(term.name)?.names.includes(name) && (target === term.name || waited >= timeout)) {
        if (this.#pending.size >= MAX_CONCURRENT_ADOPTIONS) return;
        const liveFailures = failedOn.filter((failed) => hosts.has(failed));
        this.#track(roomId, this.#adopt(term, orphan, liveFailures)).catch((error: unknown) => isTransient(error) || this.#warn(`could not adopt the room ${roomId}`, error));
      } else if (target === undefined && (failedOn.length > 0 || waited >= PLAN_TIMEOUT_MS)) {
        await this.#lockListing(orphan);
      }
    }
  }

  /** Keeps matchmaking from offering a room that no process can run. Its next host writes the listing again. */
  async #lockListing({ roomId, name }: Claim): Promise<void> {
    const { driver } = this.#options;
    const listing = (await driver.findByIds([roomId])).get(roomId);
    if (!listing || listing.locked) return;
    this.#warn(`no process can run the room ${roomId}; it waits for one that defines "${name}" as durable and can restore it`);
    await driver.update(listing, { $set: { locked: true } });
  }

  async #adopt(term: Term, orphan: Claim, failedOn: string[]): Promise<void> {
    const { driver, matchMaker, restore } = this.#options;
    const { roomId } = orphan;
    const store = this.#store;
    const isDoubtful = this.#isInDoubt();
    const claim = makeClaim({ ...orphan, term: term.name, epoch: nextEpoch(orphan.epoch, isDoubtful), isDoubtful, failedOn: [] });
    if (!(await store.replaceClaim(roomId, orphan, claim))) return;
    const { text, epochs } = await store.load(claim);
    if (text === undefined) {
      await driver.remove(roomId);
      return deleteRoom({ store, term, claim });
    }
    try {
      await restore({ store, term, claim, snapshot: parseSnapshot(text) });
      const room = this.#rooms.get(roomId);
      if (!room) throw new Error("it stopped while it was being restored");
      room.start();
      const saving = room.trySave(false);
      await driver.persist(room.listing);
      if (await saving) await store.deleteEpochs(claim, epochs);
      if (isShuttingDown(matchMaker)) room.shuttingDown();
    } catch (error) {
      this.#rooms.get(roomId)?.unload(false);
      const isNewFailure = !failedOn.includes(term.name) && term.isValid && !isShuttingDown(matchMaker);
      if (isNewFailure) this.#warn(`could not restore the room ${roomId}; its snapshot is kept for a process that can`, error);
      await store.replaceClaim(roomId, claim, makeClaim({ ...claim, term: null, failedOn: isNewFailure ? [...failedOn, term.name] : failedOn }));
    }
  }

  /** Deletes the snapshots and listings that had no claim at two sweeps, as after a crash or a deleted claim. */
  async #sweep(term: Term, now: number): Promise<void> {
    const { driver } = this.#options;
    const before = this.#unclaimedAtLastSweep;
    this.#sweptAt = now;
    this.#unclaimedAtLastSweep = new Set();
    await term.refresh();
    if (this.#isInDoubt() || this.#node.stats().presence.disks_absent) return;
    for (const room of await this.#store.index()) {
      const claim = this.#claims.get(room.roomId);
      if (claim?.birth === room.birth) continue;
      this.#unclaimedAtLastSweep.add(room.birth);
      if (!before.has(room.birth)) continue;
      const listing: Listing | undefined = (await driver.findByIds([room.roomId])).get(room.roomId);
      if (!claim && listing?.durable) await driver.remove(room.roomId);
      await this.#store.deleteSnapshots(room);
    }
  }

  #warn(message: string, cause?: unknown): void {
    const now = performance.now();
    if (this.#isClosed || (cause as HeadcountError | undefined)?.code === "CLOSED") return;
    // Each check repeats what has failed.
    if (now - this.#warningsSince >= WARNING_INTERVAL_MS) {
      this.#warningsSince = now;
      this.#warnings.clear();
    }
    if (!this.#warnings.has(message)) warn(message, cause);
    this.#warnings.add(message);
  }
}

/** Whether an atomic command failed while its home node was being replaced. The next check repeats it. */
function isTransient(error: unknown): boolean {
  const { code, outcome } = error as HeadcountError;
  return code === "TRYAGAIN" || code === "CLOSED" || outcome === "unknown";
}
