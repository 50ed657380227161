// One run of a durable room in this process: its snapshots, and the ways in which it stops.
//
// Invariant: the room handles messages, runs timers and sends to clients only while its claim is valid.
import { createError } from "../../errors.js";
import type { RoomClaim, RoomExit, RoomRequest } from "../../native/room-host.js";
import type { Listing } from "../driver/listing.js";
import { warn, warnRarely } from "../warnings.js";
import { type Callback, type MatchMaker, type Room, failRequest } from "./internals/core.js";
import { type Registration, interceptEntryPoints } from "./internals/entry-points.js";
import { type AdapterOptions, RoomAdapter, type RoomListener } from "./internals/room-adapter.js";
import { LossDetector, type LossOptions } from "./losses.js";
import { suspendTimers } from "./room-timers.js";
import { scheduleSaves } from "./save-timers.js";
import { Capture, ID_GAP, type Snapshot, applySnapshot } from "./snapshot/index.js";
import type { UnknownFields } from "./snapshot/unknown/index.js";
import { type Supervised, Supervisor, outsideRooms } from "./supervisor.js";
import { encodeValue } from "./snapshot/values.js";
import { clearTimeout, nextTurn, performance, queueMicrotask, setImmediate, setTimeout, sleep } from "../../timers.js";

/** The least time between two snapshots that joins or `saveRoom` have requested. */
const MIN_SAVE_GAP_MS = 25;

/** How long a save waits for the other nodes, so that an unresponsive one delays a join by no more than this. */
const REPLICATION_TIMEOUT_MS = 500;

/** How long a move waits for `onUnloadRoom`. */
export const UNLOAD_TIMEOUT_MS = 2_000;

/** How often a move checks whether the hooks that it waits for have finished. */
const HOOK_POLL_MS = 5;

/** By default, the SDK does not reconnect during its first five seconds in a room. */
const SDK_MIN_UPTIME_MS = 6_000;

/** The ids of the rooms that Colyseus is about to register. */
const reservedIds = new Set<string>();

export interface RoomSettings extends AdapterOptions, LossOptions {
  saveInterval: number;
  handoverTimeout: number;
  hookTimeout: number;
  capacity: number | undefined;
  backupNodes: number;
  snapshotVersion: number;
  rebalance: boolean;
  moveAfterStall: number | undefined;
  isLobby: boolean;
}

export interface Restoration {
  claim: RoomClaim;
  snapshot: Snapshot;
}

export interface RoomOwner {
  /** Whether clients can follow a room to another process. */
  readonly isForwarding: boolean;
  /** The room's `onCreate` is about to run. Rejects if this process cannot host the room. */
  starting(room: HostedRoom): Promise<void>;
  stopped(room: HostedRoom): void;
  shuttingDown(): void;
}

export class HostedRoom implements RoomListener, Supervised {
  readonly room: Room;
  /** The id that Colyseus has generated for the room. `onCreate` may replace it. */
  readonly generatedId: string;
  readonly #matchMaker: MatchMaker;
  readonly #adapter: RoomAdapter;
  readonly #supervisor = new Supervisor(this);
  readonly #losses: LossDetector;
  readonly #owner: RoomOwner;
  readonly #settings: RoomSettings;
  #claim: RoomClaim | undefined;
  /** The snapshot, while the room is being restored from it. */
  #snapshot: Snapshot | undefined;
  /** What the restored snapshot has that this version of the game lacks. */
  #unknown: UnknownFields | undefined;
  /** `ended`: the game is over, and Colyseus is disposing of the room. `unloaded`: it may continue elsewhere. */
  #phase: "starting" | "running" | "moving" | "ended" | "unloaded" = "starting";
  #options = "null";
  #saved: { details: string; state: string; nextId: number } | undefined;
  #hasChanged = true;
  #isFailing = false;
  #requestedSaveAt = -Infinity;
  /** Whether the requested save must reach all nodes. */
  #isSaveAwaited = false;
  #requestedSave: Promise<boolean> | undefined;
  #stopSaving: (() => void) | undefined;
  #unloadHook: Promise<unknown> | undefined;
  #disposal: Promise<void> | undefined;

  constructor(
    room: Room,
    matchMaker: MatchMaker,
    settings: RoomSettings,
    owner: RoomOwner,
    restoration: Restoration | undefined,
  ) {
    this.room = room;
    this.generatedId = room.roomId;
    this.#matchMaker = matchMaker;
    this.#owner = owner;
    this.#settings = settings;
    this.#adapter = new RoomAdapter(room, matchMaker, settings, this);
    this.#losses = new LossDetector(room, this.#adapter, settings);
    if (!restoration) return;
    room.roomId = restoration.claim.roomId;
    this.#snapshot = restoration.snapshot;
    this.#accept(restoration.claim);
  }

  get claim(): RoomClaim | undefined {
    return this.#claim;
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

  /** For a room whose game is over, resolves after its `onDispose`. */
  get disposed(): Promise<void> | undefined {
    return this.#phase === "ended" ? this.#adapter.disposed : undefined;
  }

  get #hasStopped(): boolean {
    return this.#phase === "unloaded" || this.#phase === "ended";
  }

  // ---- Starting

  async create(options: unknown, onCreate: (options: unknown) => unknown): Promise<void> {
    const { room } = this;
    const snapshot = this.#snapshot;
    this.listing.durable = true;
    interceptEntryPoints(room, this.#supervisor);
    // The defaults of `defineRoom` are not saved. They may be anything, and each process has its own.
    const own = Object.entries(options as object).filter(
      ([name]) => !Object.hasOwn(this.#adapter.defaultOptions, name),
    );
    this.#options = JSON.stringify(snapshot?.options ?? encodeValue(Object.fromEntries(own), { name: "options" }));
    await this.#owner.starting(this).catch(failRequest);
    const resumeTimers = suspendTimers(room);
    await this.#supervisor.run(() => onCreate(options));
    // A game may choose a number, but claims and snapshots have text, which a restored room would get.
    if (typeof room.roomId === "number") room.roomId = String(room.roomId);
    this.#losses.created(snapshot?.createdWith);
    if (snapshot) await this.#restore(snapshot);
    resumeTimers();
    this.checkLoaded();
    if (!snapshot && !this.isDiscardedIfTaken) this.#reserveId();
    this.#losses.start(snapshot !== undefined);
  }

  /** Colyseus 0.17 would replace a room with the same id in this process before it asks the driver. */
  #reserveId(): void {
    const { roomId } = this.room;
    if (reservedIds.has(roomId) || this.#matchMaker.getLocalRoomById(roomId)) throw new Error(idIsTaken(roomId));
    reservedIds.add(roomId);
    // Colyseus has registered the room by then.
    setImmediate(() => reservedIds.delete(roomId));
  }

  async #restore(snapshot: Snapshot): Promise<void> {
    const { room } = this;
    this.checkLoaded();
    room.roomId = (this.#claim as RoomClaim).roomId;
    this.#unknown = await this.#supervisor.run(() => applySnapshot(snapshot, room, this.#adapter, this.#settings));
    this.#losses.unknown = this.#unknown;
    if (this.#adapter.sessions.outdatedClients === 0) return;
    warnRarely(
      `schema ${room.roomName}`,
      `the schema of the room ${room.roomId} has changed, so its clients cannot decode its state and must rejoin; their seats are held for client.reconnect`,
    );
  }

  /** Throws if the room has been unloaded. Colyseus would otherwise register it, and wait for its disposal at shutdown. */
  checkLoaded(): void {
    if (this.#phase === "unloaded")
      throw new Error(
        `the room ${this.room.roomId} stopped while it was being created, because it threw or this process is leaving or was paused; try again`,
      );
  }

  /** Starts taking snapshots. A new room gets its claim here. Returns false if the room has stopped in the meantime. */
  start(claim: RoomClaim): boolean {
    if (this.#hasStopped) {
      claim.exit(this.#snapshot ? "aborted" : "ended");
      return false;
    }
    this.#accept(claim);
    this.#phase = "running";
    this.#snapshot = undefined;
    this.#adapter.sessions.start();
    this.#stopSaving = outsideRooms(() => scheduleSaves(this.#settings.saveInterval, () => this.trySave()));
    return true;
  }

  #accept(claim: RoomClaim): void {
    this.#claim = claim;
    claim.onRequest = (request) => this.#handle(request);
  }

  #handle(request: RoomRequest): void {
    switch (request) {
      case "rebalance":
        if (this.#mayRebalance()) this.#claim?.acceptMove();
        break;
      case "move":
        this.#supervisor.reportCrash(false);
        void this.move();
        break;
      case "save":
        this.#saved = undefined;
        this.trySave();
        break;
      case "abort":
        this.lose();
    }
  }

  /** Rebalancing is optional, so it must cost neither data nor a player. */
  #mayRebalance(): boolean {
    const { sessions } = this.#adapter;
    const canPlayersFollow =
      !sessions.hasPlayers || (this.#owner.isForwarding && sessions.timeSinceJoin >= SDK_MIN_UPTIME_MS);
    return (
      this.#settings.rebalance &&
      this.#phase === "running" &&
      canPlayersFollow &&
      !this.#isFailing &&
      !this.#supervisor.hasUncaughtException &&
      !this.#losses.isLossy
    );
  }

  // ---- Running

  mayRun(): boolean {
    if (this.#phase === "unloaded") return false;
    if (this.#phase === "ended" || (this.#claim?.isValid ?? true)) return true;
    // Not at once, because Colyseus may be iterating over the clients.
    queueMicrotask(() => this.lose());
    return false;
  }

  hasState(): boolean {
    return this.#snapshot === undefined;
  }

  registered(registration: Registration, api: Callback): void {
    this.#losses.registered(registration, api);
  }

  changed(): void {
    this.#hasChanged = true;
    if (this.#saved && this.#adapter.nextId - this.#saved.nextId > ID_GAP / 2)
      this.#requestSave().catch(() => undefined);
  }

  /** From now on, a seat is held also if its player closes the game. */
  useSeatTokens(): void {
    this.#adapter.sessions.hasSeatTokens = true;
  }

  async tokenIssued(): Promise<void> {
    await this.#requestSave().catch(() => undefined);
  }

  playerLeft(): void {
    this.#requestSave().catch(() => undefined);
  }

  // ---- Snapshots

  async saveAndWait(): Promise<void> {
    this.#isSaveAwaited = true;
    const isConfirmed = await this.#requestSave();
    if (!this.isActive)
      throw createError(
        "CLOSED",
        `the room ${this.room.roomId} is not running in this process; it is still being created, has ended or has moved`,
      );
    if (!isConfirmed)
      throw Object.assign(
        createError("ERR", `the other nodes did not confirm the snapshot of the room ${this.room.roomId} in time`),
        { outcome: "unconfirmed" },
      );
  }

  /** Resolves with whether all reachable nodes have confirmed this process's writes in time. The backup nodes may suffice for its snapshot. */
  async #confirm(needsAllNodes: boolean): Promise<boolean> {
    return this.isActive && (this.#claim as RoomClaim).confirm(needsAllNodes, REPLICATION_TIMEOUT_MS);
  }

  /** Takes a snapshot soon, one for all concurrent callers. Resolves with whether the other nodes have confirmed it. */
  #requestSave(): Promise<boolean> {
    const wait = (): Promise<void> => sleep(Math.max(0, this.#requestedSaveAt + MIN_SAVE_GAP_MS - performance.now()));
    return (this.#requestedSave ??= outsideRooms(wait).then(async () => {
      this.#requestedSave = undefined;
      this.#requestedSaveAt = performance.now();
      this.#hasChanged = true;
      const isAwaited = this.#isSaveAwaited;
      this.#isSaveAwaited = false;
      await this.#save();
      return this.#confirm(isAwaited);
    }));
  }

  /** Takes a snapshot if the room has changed. A failure is only a warning. */
  trySave(): void {
    this.#save().catch(() => undefined);
  }

  async #save(): Promise<void> {
    if (!this.isActive) return;
    const claim = this.#claim as RoomClaim;
    try {
      const capture = this.#capture(false);
      const hasSameDetails = capture.details === this.#saved?.details;
      if (hasSameDetails && !this.#hasChanged) return;
      const state = capture.encodeState();
      this.#hasChanged = false;
      if (hasSameDetails && state === this.#saved?.state) return;
      this.#saved = { details: capture.details, state, nextId: this.#adapter.nextId };
      const snapshot = this.#encode(capture, state, false);
      // Let the other rooms of this timer encode theirs first, so that the writes leave together.
      await Promise.resolve();
      claim.save(snapshot);
      this.#isFailing = false;
    } catch (error) {
      claim.reportUnsaved(messageOf(error));
      if (!this.#isFailing)
        warn(
          `could not save the room ${this.room.roomId}; if it moves before it can be saved, it fails: ${messageOf(error)}`,
        );
      this.#isFailing = true;
      this.#saved = undefined;
      throw error;
    }
  }

  /** Returns the text of a snapshot. Throws if the room has a value that cannot be saved. */
  takeSnapshot(isFinal: boolean): string {
    const capture = this.#capture(isFinal);
    return this.#encode(capture, capture.encodeState(), isFinal);
  }

  #capture(isFinal: boolean): Capture {
    return new Capture(this.room, this.#adapter, this.#settings.fields, this.#unknown, isFinal);
  }

  #encode(capture: Capture, state: string, isFinal: boolean): string {
    const { createdWith } = this.#losses;
    const { snapshotVersion } = this.#settings;
    return capture.encode(state, { options: this.#options, createdWith, snapshotVersion }, isFinal);
  }

  // ---- Stopping

  shuttingDown(): void {
    this.#owner.shuttingDown();
    // The host's request would come only after this process has handled its other work.
    void this.move();
  }

  /** Hands the room over with everything that its clients have sent, and the effects of the hooks that are running. */
  async move(): Promise<void> {
    if (this.#phase === "starting") this.unload("aborted");
    if (this.#phase !== "running") return;
    this.#phase = "moving";
    const { sessions } = this.#adapter;
    const { handoverTimeout, hookTimeout } = this.#settings;
    const isActive = (): boolean => this.isActive;
    // Each step can start further hooks. They share one time limit.
    let timeLeft = hookTimeout;
    const finishHooks = async (): Promise<void> => {
      // One hook may be about to start the next.
      await nextTurn();
      const deadline = performance.now() + timeLeft;
      while (isActive() && sessions.runningHooks.length > 0 && performance.now() < deadline)
        await outsideRooms(() => sleep(HOOK_POLL_MS));
      timeLeft = deadline - performance.now();
    };
    sessions.beginMove();
    await finishHooks();
    if (!isActive()) return;
    if (!(await withTimeout(sessions.clientsClosed(), handoverTimeout))) {
      warnRarely(
        "slow clients",
        `clients of durable rooms did not close within ${String(handoverTimeout)} ms, so their last messages may be lost; see the option \`handoverTimeout\` of durable`,
      );
    }
    await finishHooks();
    // This queues the messages that wait for the next patch.
    if (this.isMoving) this.room.broadcastPatch();
    if (!isActive()) return;
    // The hook stops timers on purpose.
    this.#losses.stop(false);
    if (!(await withTimeout(this.#callUnloadHook(), UNLOAD_TIMEOUT_MS)))
      warn(
        `onUnloadRoom of the room ${this.room.roomId} took more than ${String(UNLOAD_TIMEOUT_MS)} ms; the room moves without waiting for it`,
      );
    if (sessions.runningHooks.length > 0) await finishHooks();
    if (isActive())
      this.#warnOfHooks(
        sessions.runningHooks,
        "the room moves without its later changes, and does not repeat an onDrop or onLeave",
      );
    this.#unloadWithSnapshot();
  }

  /** Waits for the last hooks of a room that has ended, because the process is about to exit. */
  finishDisposal(): Promise<void> {
    return (this.#disposal ??= withTimeout(this.#adapter.disposed, this.#settings.hookTimeout).then((isDisposed) => {
      if (isDisposed) return;
      const { runningHooks } = this.#adapter.sessions;
      this.#warnOfHooks(
        runningHooks.length > 0 ? runningHooks : ["onDispose"],
        "the process shuts down without waiting for it",
      );
      this.#adapter.abandonDisposal();
    }));
  }

  #warnOfHooks(names: string[], consequence: string): void {
    const { roomId, roomName } = this.room;
    for (const name of names)
      warnRarely(
        `${name} ${roomName}`,
        `${name} of the room ${roomId} did not finish within ${String(this.#settings.hookTimeout)} ms, so ${consequence}; see the option \`hookTimeout\` of durable`,
      );
  }

  /** Stops a room whose claim is no longer valid. Its final snapshot counts only if no other process has adopted it. */
  lose(): void {
    if (this.#hasStopped) return;
    warnRarely(
      "lost claim",
      `this process has lost its claim on the room ${this.room.roomId}, because it was paused, partitioned or too slow to shut down; if another process has restored the room meanwhile, this one's latest changes are lost`,
    );
    this.#unloadWithSnapshot();
  }

  threw(error: string): void {
    this.unload("threw", error);
  }

  crashed(error: string, isExiting: boolean): void {
    if (this.#phase !== "ended") this.#claim?.reportCrash(error, isExiting);
  }

  #unloadWithSnapshot(): void {
    if (this.#hasStopped) return;
    let exit: [RoomExit, string?];
    try {
      exit = this.#phase === "starting" ? ["aborted"] : ["moved", this.takeSnapshot(true)];
    } catch (error) {
      exit = ["unsaved", messageOf(error)];
    }
    this.unload(...exit);
  }

  #callUnloadHook(): Promise<unknown> {
    const call = async (): Promise<unknown> => await this.room.onUnloadRoom?.();
    return (this.#unloadHook ??= call().catch((error: unknown) =>
      warn(`onUnloadRoom of the room ${this.room.roomId} failed`, error),
    ));
  }

  /** Stops the room in this process without ending it. Without an `exit`, the caller must give up the claim. */
  unload(exit?: RoomExit, text?: string): void {
    if (this.#hasStopped) return;
    this.#stop("unloaded", exit, text);
    this.#adapter.unload();
    void this.#callUnloadHook();
  }

  ending(): void {
    if (this.#hasStopped) return;
    // A room that could not be restored, or that this process no longer owns, is not over.
    if (this.#snapshot) this.unload();
    else if (this.mayRun()) this.#stop("ended", "ended");
    else this.lose();
  }

  #stop(phase: "ended" | "unloaded", exit: RoomExit | undefined, text?: string): void {
    this.#phase = phase;
    // Colyseus has registered a room that has a claim. Its id may be wanted again in this turn of the event loop.
    if (this.#claim) reservedIds.delete(this.room.roomId);
    this.#stopSaving?.();
    this.#losses.stop(phase === "ended");
    this.#owner.stopped(this);
    if (exit) this.#claim?.exit(exit, text);
  }
}

export const idIsTaken = (roomId: string): string =>
  `a room with the id ${roomId} already exists; join it with joinById`;

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));

/** Resolves with whether the promise has resolved in time. */
export async function withTimeout(promise: Promise<unknown>, milliseconds: number): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  try {
    // After a stall, timers run before the input that has arrived in the meantime.
    const timedOut = new Promise<boolean>(
      (resolve) => (timer = setTimeout(() => setImmediate(resolve, false), milliseconds)),
    );
    return await Promise.race([promise.then(() => true), timedOut]);
  } finally {
    clearTimeout(timer);
  }
}
