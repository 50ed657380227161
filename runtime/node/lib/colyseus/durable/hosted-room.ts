// One run of a durable room in this process: its snapshots, and the ways in which it stops.
//
// Invariant: the room handles messages, runs timers and sends to clients only while the term of its claim is valid.
import { setTimeout as sleep } from "node:timers/promises";

import { createError } from "../../errors.js";
import type { Listing } from "../listing.js";
import { warn } from "../warnings.js";
import { type MatchMaker, type Room, RoomAdapter, type RoomListener, failRequest } from "./internals.js";
import type { Term } from "./lease.js";
import { scheduleSaves } from "./save-timers.js";
import { Capture, ID_GAP, type Snapshot, applySnapshot } from "./snapshot.js";
import { type Claim, type RoomStore, makeClaim } from "./store.js";
import { encodeValue } from "./values.js";

/** The least time between two snapshots that joins or `saveRoom` have requested. */
const MIN_SAVE_GAP_MS = 25;

/** How long a move waits for `onUnloadRoom`. */
const UNLOAD_TIMEOUT_MS = 2_000;

/** A shutdown moves all rooms at once, so slow clients are reported only for the first. */
let hasReportedSlowClients = false;

export interface RoomSettings {
  /** The version of Colyseus. */
  version: string;
  saveInterval: number;
  reconnectionTimeout: number;
  handoverTimeout: number;
}

/** A claim that this process holds. */
export interface Ownership {
  store: RoomStore;
  term: Term;
  claim: Claim;
}

export interface Restoration extends Ownership {
  snapshot: Snapshot;
}

export interface RoomOwner {
  /** The room's `onCreate` is about to run. Rejects if this process cannot host the room. */
  starting(room: HostedRoom): Promise<void>;
  /** The room has stopped. Its claim is released or deleted when `settled` resolves. */
  stopped(room: HostedRoom, settled: Promise<void>): void;
}

export class HostedRoom implements RoomListener {
  readonly room: Room;
  /** Set once the room has a claim. */
  ownership: Ownership | undefined;
  readonly #adapter: RoomAdapter;
  readonly #owner: RoomOwner;
  readonly #settings: RoomSettings;
  #restoration: Restoration | undefined;
  /** `ended`: the game is over, and Colyseus is disposing of the room. `unloaded`: it may continue elsewhere. */
  #phase: "starting" | "running" | "moving" | "ended" | "unloaded" = "starting";
  #options = "null";
  #saved: { details: string; state: string; nextId: number } | undefined;
  #hasChanged = true;
  #isFailing = false;
  #requestedSaveAt = -Infinity;
  #requestedSave: Promise<boolean> | undefined;
  #stopSaving: (() => void) | undefined;
  #unloadHook: Promise<unknown> | undefined;

  constructor(room: Room, matchMaker: MatchMaker, settings: RoomSettings, owner: RoomOwner, restoration: Restoration | undefined) {
    this.room = room;
    this.ownership = restoration && { store: restoration.store, term: restoration.term, claim: restoration.claim };
    this.#owner = owner;
    this.#settings = settings;
    this.#restoration = restoration;
    this.#adapter = new RoomAdapter(room, matchMaker, settings.version, settings.reconnectionTimeout / 1000, this);
    if (restoration) room.roomId = restoration.claim.roomId;
  }

  get listing(): Listing {
    return this.#adapter.listing;
  }

  /** Whether Colyseus uses the existing room if this one's id is taken. Otherwise both would run. */
  get isDiscardedIfTaken(): boolean {
    return this.#adapter.isDiscardedIfTaken;
  }

  /** Whether this process is the room's host, and may write its listing and snapshots. */
  get isActive(): boolean {
    return (this.#phase === "running" || this.#phase === "moving") && this.mayRun();
  }

  get isMoving(): boolean {
    return this.#phase === "moving";
  }

  async create(options: unknown, onCreate: (options: unknown) => unknown): Promise<void> {
    const restoration = this.#restoration;
    this.listing.durable = true;
    // The defaults of `defineRoom` are not saved. They may be anything, and each process has its own.
    const own = Object.entries(options as object).filter(([name]) => !Object.hasOwn(this.#adapter.defaultOptions, name));
    this.#options = JSON.stringify(restoration?.snapshot.options ?? encodeValue(Object.fromEntries(own), { name: "options" }));
    await this.#owner.starting(this).catch(failRequest);
    await onCreate(options);
    if (restoration) {
      this.room.roomId = restoration.claim.roomId;
      await applySnapshot(restoration.snapshot, this.room, this.#adapter);
    }
    this.checkLoaded();
  }

  /** Throws if the room has been unloaded. Colyseus would otherwise register it, and wait for its disposal at shutdown. */
  checkLoaded(): void {
    if (this.#phase === "unloaded") throw new Error(`the room ${this.room.roomId} stopped while it was being created, because this process is leaving or was paused; try again`);
  }

  /** Starts taking snapshots, once the room has its claim. Throws if the room has stopped in the meantime. */
  start(): void {
    if (this.#phase !== "starting") throw createError("ERR", `the room ${this.room.roomId} stopped while it was being created; try again`);
    this.#phase = "running";
    this.#restoration = undefined;
    this.#stopSaving = scheduleSaves(this.#settings.saveInterval, () => void this.trySave(false));
  }

  mayRun(): boolean {
    if (this.#phase === "unloaded") return false;
    if (this.#phase === "ended" || (this.ownership?.term.isValid ?? true)) return true;
    // Not at once, because Colyseus may be iterating over the clients.
    queueMicrotask(() => this.unload());
    return false;
  }

  changed(): void {
    this.#hasChanged = true;
    if (this.#saved && this.#adapter.nextId - this.#saved.nextId > ID_GAP / 2) this.#requestSave().catch(() => undefined);
  }

  async tokenIssued(): Promise<void> {
    await this.#requestSave().catch(() => undefined);
  }

  async saveAndWait(): Promise<void> {
    const isConfirmed = await this.#requestSave();
    if (!this.isActive) throw createError("CLOSED", `the room ${this.room.roomId} is not running in this process; it is still being created, has ended or has moved`);
    if (!isConfirmed) throw Object.assign(createError("ERR", `the other nodes did not confirm the snapshot of the room ${this.room.roomId} in time`), { outcome: "unconfirmed" });
  }

  /** Takes a snapshot soon, one for all concurrent callers. Resolves with whether the other nodes have confirmed it. */
  #requestSave(): Promise<boolean> {
    return (this.#requestedSave ??= sleep(Math.max(0, this.#requestedSaveAt + MIN_SAVE_GAP_MS - performance.now())).then(() => {
      this.#requestedSave = undefined;
      this.#requestedSaveAt = performance.now();
      this.#hasChanged = true;
      return this.isActive && this.#warnOnFailure(this.save(true));
    }));
  }

  /** Like `save`, but only for an active room, and a failure is only a warning. */
  async trySave(waits: boolean): Promise<boolean> {
    if (!this.isActive) return false;
    try {
      await this.#warnOnFailure(this.save(waits));
      return true;
    } catch {
      return false;
    }
  }

  /** Takes a snapshot at once. Unless it `waits` for the other nodes, it is skipped if nothing has changed. */
  async save(waits: boolean, isFinal = false): Promise<boolean> {
    const { store, claim } = this.ownership as Ownership;
    const capture = new Capture(this.room, this.#adapter);
    const isSkippable = !waits && capture.details === this.#saved?.details;
    if (isSkippable && !this.#hasChanged) return false;
    const state = capture.encodeState();
    this.#hasChanged = false;
    if (isSkippable && state === this.#saved?.state) return false;
    this.#saved = { details: capture.details, state, nextId: this.#adapter.nextId };
    const snapshot = capture.encode(state, this.#options, isFinal);
    // Let the other rooms of this timer encode theirs first, so that the writes leave together.
    await Promise.resolve();
    return store.save(claim, snapshot, waits);
  }

  async #warnOnFailure(saving: Promise<boolean>): Promise<boolean> {
    try {
      const isConfirmed = await saving;
      this.#isFailing = false;
      return isConfirmed;
    } catch (error) {
      if (!this.#isFailing) warn(`could not save the room ${this.room.roomId}; if it moves, it resumes from its previous snapshot`, error);
      this.#isFailing = true;
      this.#saved = undefined;
      throw error;
    }
  }

  shuttingDown(): void {
    if (this.#phase === "running") void this.#move();
  }

  /** Hands the room over with everything that its clients have sent. */
  async #move(): Promise<void> {
    this.#phase = "moving";
    const { handoverTimeout } = this.#settings;
    if (!(await withTimeout(this.#adapter.closeClients(), handoverTimeout)) && !hasReportedSlowClients) {
      hasReportedSlowClients = true;
      warn(`clients of durable rooms did not close within ${String(handoverTimeout)} ms, so their last messages may be lost; see the option \`handoverTimeout\` of durable`);
    }
    if (!this.isActive) return;
    if (!(await withTimeout(this.#callUnloadHook(), UNLOAD_TIMEOUT_MS))) warn(`onUnloadRoom of the room ${this.room.roomId} took more than ${String(UNLOAD_TIMEOUT_MS)} ms; the room moves without waiting for it`);
    this.unload();
  }

  #callUnloadHook(): Promise<unknown> {
    const call = async (): Promise<unknown> => await this.room.onUnloadRoom?.();
    return (this.#unloadHook ??= call().catch((error: unknown) => warn(`onUnloadRoom of the room ${this.room.roomId} failed`, error)));
  }

  /**
   * Stops the room in this process without ending it. If it `releases` the room, it takes a final snapshot and gives up
   * the claim. That is safe even after the term has ended: the snapshot has the old epoch, and the claim is compared.
   */
  unload(releases = this.#phase !== "starting"): void {
    if (this.#phase === "unloaded" || this.#phase === "ended") return;
    const released = releases ? this.#release(this.ownership as Ownership) : Promise.resolve();
    this.#stop("unloaded", released);
    this.#adapter.unload();
    void this.#callUnloadHook();
  }

  async #release({ store, claim }: Ownership): Promise<void> {
    // The next host's `compareAndSet` makes it wait for this snapshot, so a slow node need not delay the move.
    this.#saved = undefined;
    await this.#warnOnFailure(this.save(false, true)).catch(() => undefined);
    const isReleased = await store.replaceClaim(claim.roomId, claim, makeClaim({ ...claim, term: null }));
    // The room has continued elsewhere, and may have ended. Put the late snapshot where the sweep finds it.
    if (!isReleased) await store.addToIndex(claim);
  }

  ending(): void {
    if (this.#phase === "unloaded" || this.#phase === "ended") return;
    // A room that could not be restored, or that this process no longer owns, is not over.
    if (this.#restoration || !this.mayRun()) this.unload();
    else this.#stop("ended", this.ownership ? deleteRoom(this.ownership) : Promise.resolve());
  }

  #stop(phase: "ended" | "unloaded", settled: Promise<void>): void {
    this.#phase = phase;
    this.#stopSaving?.();
    this.#owner.stopped(this, settled);
  }
}

/** Deletes the snapshots first. If the claim outlives this process, the next host finds none and deletes it. */
export async function deleteRoom({ store, claim }: Ownership): Promise<void> {
  await store.deleteEpochs(claim, [String(claim.epoch)]);
  if (await store.replaceClaim(claim.roomId, claim, undefined)) await store.deleteSnapshots(claim);
}

/** Resolves with whether the promise has resolved in time. */
async function withTimeout(promise: Promise<unknown>, milliseconds: number): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  try {
    // After a stall, timers run before the input that has arrived in the meantime.
    const timedOut = new Promise<boolean>((resolve) => (timer = setTimeout(() => setImmediate(resolve, false), milliseconds)));
    return await Promise.race([promise.then(() => true), timedOut]);
  } finally {
    clearTimeout(timer);
  }
}
