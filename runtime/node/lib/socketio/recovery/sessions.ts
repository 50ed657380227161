// Connection state recovery: stores the sessions of disconnected clients, and restores them on any server.
import type { Room, Session, SocketId } from "socket.io-adapter";

import type { Presence } from "../../data/presence.js";
import { decode, encode } from "../protocol/codec.js";
import type { RoomInterval } from "../protocol/messages.js";
import { PacketLog } from "./packet-log.js";
import { RoomHistory } from "./room-history.js";
import { SentOffsets } from "./sent-offsets.js";
import { warn, firstLine } from "../warnings.js";
import { sleep } from "../../timers.js";

/** How often, and at which interval in milliseconds, a server checks whether it has caught up with a client. */
const CATCH_UP_CHECKS = 100;
const CATCH_UP_INTERVAL_MS = 10;

/**
 * A stored session. `received` is its server's offset at the time. `sent` has the offsets of a client that had missed
 * nothing by then. A data file may hold a session without `sent` (written up to 0.1.6), `application` (0.1.5),
 * `received` (0.1.4) or `stays` (0.1.1).
 */
export type StoredSession = Pick<Session, "sid" | "pid" | "rooms" | "data"> & {
  application?: string;
  stays?: RoomInterval[];
  received?: string;
  sent?: string[];
};

/** Asks other servers for the packets that a client missed between two offsets. */
type RequestMissed = (
  after: string,
  until: string,
  intervals: RoomInterval[],
  received?: string,
) => Promise<unknown[][] | undefined>;

/** The last argument of each event is its offset. */
const lastOffsetOf = (events: unknown[][]): string | undefined => events.at(-1)?.at(-1) as string | undefined;

export class Sessions {
  readonly packets: PacketLog;
  readonly sent: SentOffsets;
  readonly #application: string;
  readonly #namespace: string;
  readonly #history: RoomHistory;
  readonly #ttlSeconds: number;
  /** Reconnecting clients, each with the offset up to which it has all packets. */
  readonly #reconnecting = new Map<SocketId, { offset: string; intervals: RoomInterval[] }>();
  /** Connected clients that may have missed packets. */
  readonly #discarded = new Set<SocketId>();

  /** `detectionTime` is the longest time to detect a broken connection. Both times are in milliseconds. */
  constructor(application: string, namespace: string, runId: string, maxDisconnection: number, detectionTime: number) {
    this.#application = application;
    this.#namespace = namespace;
    this.#ttlSeconds = Math.max(1, Math.ceil(maxDisconnection / 1000));
    this.packets = new PacketLog(maxDisconnection + detectionTime, runId);
    this.sent = new SentOffsets(this.packets);
    this.#history = new RoomHistory(maxDisconnection + detectionTime);
  }

  #key(pid: string): string {
    return `headcount:socket.io:session:${this.#namespace}:${pid}`;
  }

  join(id: SocketId, rooms: Iterable<Room>): void {
    for (const room of rooms) this.#history.join(id, room, this.packets.offset);
  }

  leave(id: SocketId, room: Room): void {
    this.#history.leave(id, room, this.packets.offset);
  }

  /** Forgets a client whose connection has closed. */
  end(id: SocketId): void {
    this.#history.remove(id);
    this.sent.remove(id);
    this.#reconnecting.delete(id);
    this.#discarded.delete(id);
  }

  /** Prevents the recovery of a connected client's session. */
  discard(id: SocketId): void {
    this.#discarded.add(id);
  }

  persist({ sid, pid, rooms, data }: StoredSession, presence: Presence): void {
    if (this.#discarded.has(sid)) return;
    try {
      const session = encode({
        sid,
        pid,
        rooms,
        data,
        application: this.#application,
        stays: this.#history.of(sid),
        received: this.packets.offset,
        sent: this.sent.of(sid),
      } satisfies StoredSession);
      presence.setex(this.#key(pid), session, this.#ttlSeconds).catch(warn);
    } catch (error) {
      warn(
        new Error(
          `a client's session will not be recovered, because its \`socket.data\` cannot be serialized as JSON: ${firstLine(error)}`,
        ),
      );
    }
  }

  /** Restores a client's session with the packets that it missed. Resolves with `null` if any would be missing. */
  async restore(
    pid: string,
    offset: string,
    presence: Presence,
    requestMissed: RequestMissed,
    reconcile: () => void,
  ): Promise<Session | null> {
    const stored = await presence.raw().get(this.#key(pid));
    if (!stored) return null;
    const {
      sid,
      rooms,
      data,
      application = this.#application,
      stays: intervals,
      received,
      sent,
    } = decode(stored) as StoredSession;
    // If two connections resume the same session, only the one that deletes the key gets it.
    if (application !== this.#application || (await presence.del(this.#key(pid))) === 0) return null;
    const current = rooms.map((room) => ({ room }));
    // The client would get a second time what it has received before this server did.
    for (let check = 0; this.packets.isBehind(offset); check++) {
      if (check === 0) reconcile();
      if (check === CATCH_UP_CHECKS) return null;
      await sleep(CATCH_UP_INTERVAL_MS);
    }
    const latest = this.packets.offset;
    const after = received !== undefined && sent?.includes(offset) ? this.packets.advance(offset, received) : offset;
    // A recently started server lacks older packets, so it asks the others.
    const missed =
      this.packets.between(after, latest, intervals ?? current, received) ??
      (await requestMissed(after, latest, intervals ?? current, received));
    const since = this.packets.between(latest, undefined, current);
    if (!missed || !since) return null;
    this.#reconnecting.set(sid, { offset: this.packets.offset, intervals: current });
    const missedPackets = missed.concat(since);
    this.sent.record(sid, lastOffsetOf(missedPackets) ?? offset, true);
    return { sid, pid, rooms, data, missedPackets };
  }

  /**
   * Returns the packets sent to a reconnecting client while the application was deciding whether to accept it, or
   * `undefined` if some are missing.
   */
  takeSinceRestore(id: SocketId): unknown[][] | undefined {
    const reconnecting = this.#reconnecting.get(id);
    this.#reconnecting.delete(id);
    const missed = reconnecting ? this.packets.between(reconnecting.offset, undefined, reconnecting.intervals) : [];
    const offset = missed && lastOffsetOf(missed);
    if (offset !== undefined) this.sent.record(id, offset, true);
    return missed;
  }
}
