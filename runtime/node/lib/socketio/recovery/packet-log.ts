// Packet log for connection state recovery: what a client missed, whichever server it reconnects to.
//
// One server's packets arrive everywhere in the same order, but those of different servers do not. A client's offset
// is therefore a vector of each server's last sequence number, and every event carries the offset after it. A
// restarted server counts as a new server, because its numbering starts again.
//
// A broken connection is detected by the ping timeout at the latest, and packets are kept for that time plus the
// maximum disconnection time. An expired packet has therefore been delivered, unless the client's server had not
// received it.
import type { BroadcastOptions } from "socket.io-adapter";

import { type RoomInterval, decodeEvent } from "../protocol/messages.js";
import { roomToString } from "../protocol/room-names.js";
import { performance } from "../../timers.js";

/** The maximum total size of the kept packets, in bytes. A single packet may exceed it. */
const MAX_BYTES = 64 * 1024 * 1024;

interface LoggedPacket {
  from: string;
  sequence: number;
  receivedAt: number;
  /** Room names are compared as strings, because numeric names are transmitted as strings. */
  rooms: Set<string>;
  except: Set<string>;
  /** The encoded message, which uses less memory than the decoded one. */
  message: Buffer;
  /** The offset after this packet. */
  offset: string;
}

/** The state of one run of a server. */
interface RunState {
  /** The sequence number of its last packet. */
  last: number;
  /** Some packets up to this sequence number are missing here, as of `missingSince`. */
  missingUpTo: number;
  missingSince: number;
  /** The sequence number of its last evicted packet. */
  evictedUpTo: number;
  /** When the server left, or `Infinity` if it has sent a message since. */
  leftAt: number;
}

/** An offset: the sequence number of each server's last packet. */
type Offset = Map<string, number>;

export function parseOffset(text: string): Offset {
  const parts = text === "" ? [] : text.split(",").map((part) => part.split(" "));
  // A client may send any text.
  return new Map(parts.map(([runId = "", sequence]) => [runId, Number(sequence) || 0]));
}

const formatOffset = (runs: [string, RunState][]): string =>
  runs.map(([from, { last }]) => `${from} ${String(last)}`).join();

const roomNames = (rooms: Iterable<unknown> = []): Set<string> => new Set([...rooms].map(roomToString));

/** Returns a predicate for the packets addressed to a client with these room memberships. */
function roomFilter(intervals: RoomInterval[]): (packet: LoggedPacket) => boolean {
  const parsed = intervals.map(({ room, from, until }) => ({
    room: roomToString(room),
    from: parseOffset(from ?? ""),
    until: until === undefined ? undefined : parseOffset(until),
  }));
  return ({ from: runId, sequence, rooms, except }) => {
    const wasIn = (targets: Set<string>): boolean =>
      parsed.some(
        ({ room, from, until }) =>
          targets.has(room) && sequence > (from.get(runId) ?? 0) && (!until || sequence <= (until.get(runId) ?? 0)),
      );
    return (rooms.size === 0 || wasIn(rooms)) && !wasIn(except);
  };
}

export class PacketLog {
  /** How long packets are kept, in milliseconds. */
  readonly duration: number;
  /** The run id of this server, which cannot lose its own packets. */
  readonly #ownRun: string | undefined;
  readonly #runs = new Map<string, RunState>();
  /** Until this time, clients may have missed packets from servers that left before this one started. */
  #incompleteUntil: number;
  /** Packets in arrival order. Those before index `#oldest` have been evicted. */
  readonly #packets: LoggedPacket[] = [];
  #oldest = 0;
  #bytes = 0;
  #offset = "";
  #omissions = 0;

  constructor(duration: number, ownRun?: string) {
    this.duration = duration;
    this.#ownRun = ownRun;
    if (ownRun !== undefined) this.#add(ownRun);
    this.#incompleteUntil = performance.now() + duration;
  }

  /** The offset after all packets so far. It omits the servers that have left without sending any. */
  get offset(): string {
    return this.#offset;
  }

  /** The same with those servers, which a new server must know because older offsets name them. */
  get fullOffset(): string {
    return formatOffset([...this.#runs]);
  }

  /** How often the offset has passed over packets that this server did not receive. */
  get omissions(): number {
    return this.#omissions;
  }

  /** Whether this server knows of every server whose packets a client may have missed. */
  get knowsAll(): boolean {
    return performance.now() >= this.#incompleteUntil;
  }

  /** The milliseconds since each departed server left, by run id. */
  get departed(): Record<string, number> {
    const now = performance.now();
    const departed = [...this.#runs].filter(([, { leftAt }]) => leftAt !== Infinity);
    return Object.fromEntries(departed.map(([name, { leftAt }]) => [name, Math.floor(now - leftAt)]));
  }

  /** Stores an encoded packet and returns the offset after it. */
  append(from: string, sequence: number, { rooms, except }: BroadcastOptions, message: Buffer): string {
    this.observe(from, sequence, 1);
    this.#packets.push({
      from,
      sequence,
      receivedAt: performance.now(),
      rooms: roomNames(rooms),
      except: roomNames(except),
      message,
      offset: this.#offset,
    });
    this.#bytes += message.length;
    this.#evict();
    return this.#offset;
  }

  #evict(): void {
    const now = performance.now();
    const isExpired = (time: number): boolean => time + this.duration <= now;
    for (;;) {
      const oldest = this.#packets[this.#oldest];
      const isOverLimit = this.#bytes > MAX_BYTES && this.#oldest < this.#packets.length - 1;
      if (!oldest || !(isExpired(oldest.receivedAt) || isOverLimit)) break;
      const run = this.#runs.get(oldest.from);
      if (run) run.evictedUpTo = oldest.sequence;
      if (run && !isExpired(oldest.receivedAt)) this.#markMissing(run, oldest.sequence);
      this.#bytes -= oldest.message.length;
      this.#oldest++;
    }
    // Compact rarely, because it moves all remaining elements.
    if (this.#oldest > this.#packets.length / 2) {
      this.#packets.splice(0, this.#oldest);
      this.#oldest = 0;
    }
    // Forget departed servers whose packets have all expired.
    const runs = this.#runs.size;
    for (const [name, { leftAt }] of this.#runs) if (isExpired(leftAt)) this.#runs.delete(name);
    if (this.#runs.size < runs) this.#updateOffset();
  }

  /**
   * Records a server's latest sequence number, which every message carries even if it is not kept. `counted` is 1 if
   * that number includes the message itself.
   */
  observe(from: string, sequence: number, counted: 0 | 1): void {
    const run = this.#runs.get(from) ?? this.#add(from);
    if (sequence - counted > run.last) {
      this.#markMissing(run, sequence - counted);
      this.#omissions++;
    }
    if (sequence <= run.last && run.leftAt === Infinity) return;
    run.leftAt = Infinity;
    run.last = Math.max(run.last, sequence);
    this.#updateOffset();
  }

  /**
   * Learns which packets exist from the offset of a server that has been running longer. `departed` is that server's
   * [`departed`](PacketLog.departed), so that all servers forget a run at the same time.
   */
  mergeOffset(offset: string, knowsAll: boolean, departed: Record<string, number> = {}): void {
    for (const [from, last] of parseOffset(offset)) {
      const age = Number(departed[from]) || 0;
      if (this.#runs.has(from) || age >= this.duration) continue;
      // Treat the server as departed until it sends a message.
      const leftAt = performance.now() - age;
      this.#runs.set(from, { last, missingUpTo: last, missingSince: leftAt, evictedUpTo: 0, leftAt });
      if (last > 0) this.#omissions++;
    }
    if (knowsAll) this.#incompleteUntil = 0;
    this.#updateOffset();
  }

  /** Learns of packets that another server received from servers that are no longer `running`. */
  mergeDeparted(offset: string, running: ReadonlySet<string>): void {
    for (const [from, last] of parseOffset(offset)) {
      const run = this.#runs.get(from);
      if (!run || from === this.#ownRun || running.has(from) || last <= run.last) continue;
      this.#markMissing(run, last);
      this.#omissions++;
      run.last = last;
      this.#updateOffset();
    }
  }

  /** Records that every server that is no longer `running` has left. */
  settleDeparted(running: ReadonlySet<string>): void {
    for (const [name, run] of this.#runs) {
      if (name === this.#ownRun || running.has(name)) continue;
      run.leftAt = Math.min(run.leftAt, performance.now());
    }
    this.#updateOffset();
  }

  /** Whether an offset includes packets that have yet to arrive here. */
  isBehind(offset: string): boolean {
    return [...parseOffset(offset)].some(([name, last]) => last > (this.#runs.get(name)?.last ?? Infinity));
  }

  /**
   * Advances a client's offset to a later one, up to which it has missed nothing. The result includes no packets that
   * have yet to arrive here, and no runs that only the client remembers.
   */
  advance(offset: string, later: string): string {
    const known = [...parseOffset(offset)].filter(([name]) => this.#runs.has(name));
    const advanced = [...parseOffset(later)].map(([name, last]): [string, number] => [
      name,
      Math.min(last, this.#runs.get(name)?.last ?? last),
    ]);
    return [...new Map([...known, ...advanced])].map((entry) => entry.join(" ")).join();
  }

  /** Records that a server has left. It is forgotten once its packets have expired. */
  leave(from: string): void {
    const run = this.#runs.get(from);
    if (run) run.leftAt = performance.now();
    this.#updateOffset();
  }

  /**
   * Returns the packets between two offsets for a client with these room memberships, or `undefined` if some may be
   * missing here. `until` defaults to the current offset. `received` is the offset of the client's server when the
   * client disconnected.
   */
  between(
    after: string,
    until: string | undefined,
    intervals: RoomInterval[],
    received?: string,
  ): unknown[][] | undefined {
    if (received !== undefined && this.#lacksPacketsAfter(parseOffset(received))) return undefined;
    const from = parseOffset(after);
    const to = until === undefined ? undefined : parseOffset(until);
    const isUnknown = (runId: string): boolean => !this.#runs.has(runId);
    if (!this.knowsAll && [...from.keys()].some(isUnknown)) return undefined;
    for (const [name, last] of to ?? []) if (last > (this.#runs.get(name)?.last ?? 0)) return undefined;
    const now = performance.now();
    // The number of packets after the `after` offset.
    let remaining = 0;
    for (const [name, run] of this.#runs) {
      const first = from.get(name) ?? 0;
      // The client has packets that are still in flight to this server, and would receive them twice.
      if (first > run.last) return undefined;
      if (first < run.missingUpTo && now < run.missingSince + this.duration) return undefined;
      // The requesting server does not know this sender yet, so the reply would omit the sender's packets.
      if (to && !to.has(name) && run.last > first) return undefined;
      remaining += run.last - first;
    }
    const isAddressed = roomFilter(intervals);
    const missed: LoggedPacket[] = [];
    for (let index = this.#packets.length - 1; index >= this.#oldest && remaining > 0; index--) {
      const packet = this.#packets[index] as LoggedPacket;
      if (packet.sequence <= (from.get(packet.from) ?? 0)) continue;
      remaining--;
      if ((!to || packet.sequence <= (to.get(packet.from) ?? 0)) && isAddressed(packet)) missed.push(packet);
    }
    return missed.reverse().map(({ message, offset }) => [...decodeEvent(message), offset]);
  }

  #lacksPacketsAfter(offset: Offset): boolean {
    // Servers forget a departed run at slightly different times.
    const runs = [...this.#runs].filter(([name, { leftAt }]) => offset.has(name) || leftAt === Infinity);
    return runs.some(([name, run]) => (offset.get(name) ?? 0) < Math.max(run.evictedUpTo, run.missingUpTo));
  }

  #add(from: string): RunState {
    const run = { last: 0, missingUpTo: 0, missingSince: 0, evictedUpTo: 0, leftAt: Infinity };
    this.#runs.set(from, run);
    this.#updateOffset();
    return run;
  }

  #markMissing(run: RunState, sequence: number): void {
    run.missingUpTo = Math.max(run.missingUpTo, sequence);
    run.missingSince = performance.now();
  }

  #updateOffset(): void {
    this.#offset = formatOffset([...this.#runs].filter(([, { last, leftAt }]) => last > 0 || leftAt === Infinity));
  }
}
