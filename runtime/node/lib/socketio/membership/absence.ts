// Whether a server that has disappeared from the list without a farewell may return.
//
// The entries of a node that is down are hidden, whether it has crashed or is only paused or cut off. The difference is
// that this node holds messages for the latter.
import type { Member } from "../../node.js";
import { performance } from "../../timers.js";

/** How long nodes hold messages at most, in milliseconds. */
const MAX_HOLD_MS = 40_000;

/** From this long an absence, in milliseconds, the end of the hold may be its expiry and not a crash. */
const LONG_ABSENCE_MS = 25_000;

/** The longest time between a crashed server's disappearance and the gap, in milliseconds. */
export const CRASH_GAP_MS = 1_500;

/** How long a server has to be listed again once its node is back, in milliseconds. */
const RELISTING_MS = 1_000;

/** A node's state, or `held` if messages are held for it. */
export type NodeState = Member["state"] | "held";

/** `ended` if the server has no clients any more, and `expired` if it may still have. */
export type Outcome = "absent" | "ended" | "expired";

export class Absence {
  readonly #since = performance.now();
  #lastAbsentAt = -Infinity;

  /** `lastGapAt` is when pub/sub last reported a gap, as it does for every crash. */
  check(state: NodeState, lastGapAt: number): Outcome {
    const now = performance.now();
    const age = now - this.#since;
    // Without a gap, a node that is down and not held has not crashed: its backlog was discarded.
    const hasOverflowed = state === "down" && lastGapAt < this.#since - CRASH_GAP_MS && age < MAX_HOLD_MS;
    if (state === "held" || hasOverflowed) {
      this.#lastAbsentAt = now;
      return "absent";
    }
    if (state === "up" && now - this.#lastAbsentAt < RELISTING_MS) return "absent";
    return state === "down" && age >= LONG_ABSENCE_MS ? "expired" : "ended";
  }
}
