// Room membership history of this server's clients. A reconnecting client receives exactly the packets that were sent
// to a room while it was a member.
import type { Room, SocketId } from "socket.io-adapter";

import type { RoomInterval } from "../protocol/messages.js";
import { performance } from "../../timers.js";

interface TimedInterval extends RoomInterval {
  from: string;
  joinedAt: number;
  leftAt?: number;
}

export class RoomHistory {
  readonly #intervals = new Map<SocketId, TimedInterval[]>();
  readonly #duration: number;

  /** `duration` is how long history is kept, in milliseconds. */
  constructor(duration: number) {
    this.#duration = duration;
  }

  /** Records that a client joined a room at offset `from`. */
  join(id: SocketId, room: Room, from: string): void {
    const intervals = this.#intervals.get(id);
    const interval = { room, from, joinedAt: performance.now() };
    if (intervals) intervals.push(interval);
    else this.#intervals.set(id, [interval]);
  }

  leave(id: SocketId, room: Room, until: string): void {
    const now = performance.now();
    const intervals = (this.#intervals.get(id) ?? []).filter(
      ({ leftAt }) => leftAt === undefined || this.#isRecent(leftAt),
    );
    for (const interval of intervals)
      if (interval.room === room && interval.leftAt === undefined) Object.assign(interval, { until, leftAt: now });
    this.#intervals.set(id, intervals);
  }

  /** Returns the client's current and recently ended memberships. */
  of(id: SocketId): RoomInterval[] {
    const recent = (this.#intervals.get(id) ?? []).filter(
      ({ leftAt }) => leftAt === undefined || this.#isRecent(leftAt),
    );
    return recent.map(({ room, from, until, joinedAt }) => ({
      room,
      ...(this.#isRecent(joinedAt) && { from }),
      ...(until !== undefined && { until }),
    }));
  }

  remove(id: SocketId): void {
    this.#intervals.delete(id);
  }

  #isRecent(time: number): boolean {
    return performance.now() < time + this.#duration;
  }
}
