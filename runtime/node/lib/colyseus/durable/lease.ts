// The node's lease, which is the one that hosted actors and locks use.
//
// A *term* is a period in which a node holds its lease without interruption. The holder stops trusting a term before any
// other node can revoke it, and an ended term never becomes valid again. A lock that nobody else asks for is held for
// exactly as long as the term in which it was acquired, so it serves as this process's handle to that term.
import { randomUUID } from "node:crypto";

import type { Lock } from "../../lock.js";
import type { Node } from "../../node.js";
import type { Ending, Presence } from "../../presence.js";

const lockKey = (name: string): string => `headcount:lock:1:${name}`;
const leaseKey = (term: string): string => `headcount:lease:1:${term}`;

/** Nobody releases the lock of a crashed process, so its key expires unless it is refreshed. */
const LOCK_TTL_SECONDS = 86_400;

export class Term {
  readonly name: string;
  readonly #lock: Lock;
  readonly #refresh: () => Promise<unknown>;
  #checkedAt = 0;
  #isValid = true;

  private constructor(name: string, lock: Lock, refresh: () => Promise<unknown>) {
    this.name = name;
    this.#lock = lock;
    this.#refresh = refresh;
  }

  /** Waits until the node has its lease. */
  static async begin(node: Node): Promise<Term> {
    const name = `colyseus:${randomUUID()}`;
    const lock = await node.lock(name);
    const [term = ""] = ((await node.presence.get(lockKey(name))) ?? "").split(" ");
    return new Term(term, lock, () => node.presence.expire(lockKey(name), LOCK_TTL_SECONDS));
  }

  /** Asks the node at most once in each millisecond, because rooms check this for every message. */
  get isValid(): boolean {
    const now = Date.now();
    if (this.#isValid && now !== this.#checkedAt) {
      this.#checkedAt = now;
      this.#isValid = this.#lock.isHeld;
    }
    return this.#isValid;
  }

  /** Must be called at least once a day. */
  async refresh(): Promise<void> {
    await this.#refresh();
  }

  release(): void {
    this.#isValid = false;
    this.#lock.release();
  }
}

/** Whether the local replica has a term's lease. A new lease may not have replicated yet. */
export async function isLeaseVisible(presence: Presence, term: string): Promise<boolean> {
  return (await presence.exists(leaseKey(term))) === 1;
}

/** Calls `onEnd` whenever any node's lease is removed from the local replica. */
export function watchLeases(presence: Presence, onEnd: () => void): Promise<Ending> {
  return presence.watch(leaseKey(""), (change) => (change.new === null ? onEnd() : undefined), { prefix: true });
}

/** Whether a term has ended, according to its lease's home node. */
export function hasTermEnded(presence: Presence, term: string): Promise<boolean> {
  return presence.compareAndSet(leaseKey(term), null, null);
}
