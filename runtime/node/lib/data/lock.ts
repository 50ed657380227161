// Cluster-wide locks.
import type { Dispatcher } from "../native/dispatcher.js";
import { native } from "../native/index.js";
import { Guard } from "../native/streams.js";

/** A cluster-wide lock, held until `release` is called or the node is gone. */
export class Lock {
  /** Resolves when this node has lost the lock. It does not resolve after `release`. */
  readonly lost: Promise<void>;
  readonly #guard: Guard;

  private constructor(guard: Guard) {
    this.#guard = guard;
    this.lost = guard.ended.then(() => undefined);
  }

  /** @internal Resolves with `null` only if `waits` is false. */
  static async acquire(node: number, dispatcher: Dispatcher, name: string, waits: boolean): Promise<Lock | null> {
    dispatcher.requireCluster("node.lock");
    const guard = new Guard(dispatcher);
    return (await guard.acquire((stream) => native.lock(node, name, waits, stream))) ? new Lock(guard) : null;
  }

  /** Whether this node still holds the lock. It is lost when the lease expires, so check before each step. */
  get isHeld(): boolean {
    return this.#guard.isValid;
  }

  release(): void {
    this.#guard.release();
  }
}
