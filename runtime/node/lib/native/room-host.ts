// The native host of the durable rooms with one name. It claims, places, supervises and stores them as hosted actors.
import { type Dispatcher, invokeCallback, nextCallId } from "./dispatcher.js";
import { type NativeValue, native } from "./index.js";
import { wallTime } from "../timers.js";

/** Where a room is. `stalled`: the event loop of its process is blocked. `suspendedMs`: it waits for a missing persistent node, for at most that long. */
export type RoomStatus = "absent" | "claimed" | "stalled" | "unclaimed" | { suspendedMs: number };

/** What a host asks of a running room. They are the variants of `RoomEvent` in Rust. */
export type RoomRequest = "rebalance" | "move" | "save" | "abort";

/** Why a room has stopped. They are the variants of `RoomExit` in Rust. */
export type RoomExit = "moved" | "unsaved" | "aborted" | "ended" | "threw" | "unreadable";

export interface HostingOptions {
  capacity: number | undefined;
  backupNodes: number;
  snapshotVersion: number;
  /** How long a room may take to stop when it is asked to move, in milliseconds. */
  moveTimeout: number;
  /** How long the event loop may be blocked before the rooms move, in milliseconds. */
  moveAfterStall: number | undefined;
  /** Starts a room from its snapshot. */
  start: (claim: RoomClaim, snapshot: string) => void;
}

export class RoomHost {
  readonly #id = nextCallId();
  readonly #dispatcher: Dispatcher;
  readonly #claims = new Map<number, RoomClaim>();
  #stopped: Promise<unknown> | undefined;

  constructor(node: number, dispatcher: Dispatcher, name: string) {
    this.#dispatcher = dispatcher;
    native.openRoomHost(node, name, this.#id);
  }

  /** Starts hosting. Without that, only `status` and `hasSubscriber` work. */
  async host({
    capacity,
    backupNodes,
    snapshotVersion,
    moveTimeout,
    moveAfterStall,
    start,
  }: HostingOptions): Promise<void> {
    native.startRoomHost(this.#id, capacity, moveTimeout, backupNodes, snapshotVersion);
    const handle = (item: NativeValue): void => {
      const [event, number, roomId, snapshot] = item as [RoomRequest | "start" | "ping", number, string, string];
      if (event === "ping") {
        native.pongRoomHost(this.#id);
        return;
      }
      if (event !== "start") return this.#claims.get(number)?.onRequest(event);
      const claim = new RoomClaim(this.#id, number, roomId, this.#dispatcher, () => this.#claims.delete(number));
      this.#claims.set(number, claim);
      start(claim, snapshot);
    };
    const stopped = new Promise((end) =>
      this.#dispatcher.listen(this.#id, { item: (item) => invokeCallback(() => handle(item)), end }),
    );
    await this.#dispatcher.waitFor(this.#id);
    this.#stopped = stopped;
    native.watchRoomHost(this.#id, moveAfterStall);
  }

  /** Creates a room unless it exists: in this process, or in another if this one is full or draining. */
  async create(roomId: string, snapshot: string): Promise<void> {
    const call = nextCallId();
    native.createRoom(this.#id, roomId, snapshot, call);
    await this.#dispatcher.waitFor(call);
  }

  status(roomId: string): RoomStatus {
    const status = native.roomStatus(this.#id, roomId);
    return typeof status === "number" ? { suspendedMs: status } : status;
  }

  hasSubscriber(topic: string): boolean {
    return native.hasSubscriber(this.#id, topic);
  }

  /** Stops creating rooms here, and resolves once there are none. */
  async drain(): Promise<void> {
    const call = nextCallId();
    native.drainRoomHost(this.#id, call);
    await this.#dispatcher.waitFor(call);
  }

  /** Asks all rooms to move, and resolves once their claims are released. */
  async stop(): Promise<void> {
    native.stopRoomHost(this.#id);
    await this.#stopped;
  }

  /** Must be called when the node has stopped. */
  close(): void {
    native.closeRoomHost(this.#id);
  }
}

/** The right to run a room in this process, until `exit`. */
export class RoomClaim {
  readonly roomId: string;
  onRequest: (request: RoomRequest) => void = () => undefined;
  readonly #host: number;
  readonly #number: number;
  readonly #dispatcher: Dispatcher;
  readonly #onExit: () => void;
  #checkedAt = 0;
  #isValid = true;

  constructor(host: number, number: number, roomId: string, dispatcher: Dispatcher, onExit: () => void) {
    this.roomId = roomId;
    this.#host = host;
    this.#number = number;
    this.#dispatcher = dispatcher;
    this.#onExit = onExit;
  }

  /** Once false, it stays so. It asks the node at most once in each millisecond, because rooms check it for every message. */
  get isValid(): boolean {
    const now = wallTime();
    if (this.#isValid && now !== this.#checkedAt) {
      this.#checkedAt = now;
      this.#isValid = native.isRoomActive(this.#host, this.#number);
    }
    return this.#isValid;
  }

  save(snapshot: string): void {
    native.saveRoom(this.#host, this.#number, snapshot);
  }

  /** Resolves with whether the backup nodes, or else all reachable nodes, have confirmed the latest snapshot in time. */
  async confirm(needsAllNodes: boolean, milliseconds: number): Promise<boolean> {
    const call = nextCallId();
    native.confirmRoom(this.#host, this.#number, needsAllNodes, milliseconds, call);
    return ((await this.#dispatcher.waitFor(call)) as unknown) === true;
  }

  /** Until the next `save`, the room fails instead of resuming from an older snapshot. */
  reportUnsaved(reason: string): void {
    native.reportUnsavedRoom(this.#host, this.#number, reason);
  }

  /** Records that the room's exception ends this process, also after `exit`. If that `isExiting`, this blocks until the record is safe. */
  reportCrash(error: string, isExiting: boolean): void {
    if (!this.#dispatcher.isClosed) native.reportRoomCrash(this.#host, this.roomId, error, isExiting);
  }

  acceptMove(): void {
    native.acceptRoomMove(this.#host, this.#number);
  }

  /** `text` is the final snapshot, or the reason. Only the first call counts. */
  exit(exit: RoomExit, text = ""): void {
    this.#isValid = false;
    this.#onExit();
    native.exitRoom(this.#host, this.#number, exit, text);
  }
}
