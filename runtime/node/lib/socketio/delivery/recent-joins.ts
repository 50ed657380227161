// The rooms that a cluster-wide join has recently named.
//
// A paused server executes the join late, so its new members are not registered yet. With `toMembersOnly`, it would
// miss the packets that follow the join until its node counts as down.
import { roomToString } from "../protocol/room-names.js";
import { performance } from "../../timers.js";

/** How long a join is remembered, in milliseconds: the longest outage that loses nothing. */
const MEMORY_MS = 30_000;

/** Beyond this many rooms, every room counts as recently joined. */
const MAX_ROOMS = 10_000;

export class RecentJoins {
  /** When each room is forgotten, earliest first. */
  readonly #rooms = new Map<string, number>();
  #overflowsUntil = -Infinity;

  add(rooms: unknown[]): void {
    const now = performance.now();
    for (const room of rooms.map(roomToString)) {
      this.#rooms.delete(room);
      this.#rooms.set(room, now + MEMORY_MS);
    }
    if (this.#rooms.size <= MAX_ROOMS) return;
    for (const [room, until] of this.#rooms) if (until <= now) this.#rooms.delete(room);
    if (this.#rooms.size <= MAX_ROOMS / 2) return;
    this.#rooms.clear();
    this.#overflowsUntil = now + MEMORY_MS;
  }

  hasAny(rooms: unknown[]): boolean {
    const now = performance.now();
    return now < this.#overflowsUntil || rooms.some((room) => now < (this.#rooms.get(roomToString(room)) ?? now));
  }
}
