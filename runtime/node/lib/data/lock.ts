// Cluster-wide locks.
import { checkCalls } from "../arguments/check.js";
import { LOCK } from "../arguments/signatures.js";
import type { CallOptions } from "../handles.js";
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import { native } from "../native/index.js";
import { untilAborted } from "../native/scope.js";

/** A cluster-wide lock, held until it is released or disposed of, or the node is gone. */
export class Lock {
  /** Resolves when this node has lost the lock. It does not resolve after `release`. */
  readonly lost: Promise<void>;
  readonly #dispatcher: Dispatcher;
  /** The native stream that owns the lock. It has no items, and ends when the lock is lost. */
  readonly #stream = nextCallId();

  static {
    checkCalls(this.prototype, LOCK);
  }

  private constructor(dispatcher: Dispatcher) {
    this.#dispatcher = dispatcher;
    this.lost = new Promise((resolve) => {
      dispatcher.listen(this.#stream, {
        item: () => undefined,
        end: () => {
          this.release();
          resolve();
        },
      });
    });
  }

  /** @internal Resolves with `null` only if `waits` is false. */
  static async acquire(
    node: number,
    dispatcher: Dispatcher,
    name: string,
    waits: boolean,
    { signal }: CallOptions,
  ): Promise<Lock | null> {
    dispatcher.requireCluster("node.lock");
    const lock = new Lock(dispatcher);
    try {
      native.lock(node, name, waits, lock.#stream);
      return (await untilAborted(signal, dispatcher.waitFor(lock.#stream))) === 1 ? lock : null;
    } catch (error) {
      lock.release();
      throw error;
    }
  }

  /** Whether this node still holds the lock. It is lost when the lease expires, so check before each step. */
  get isHeld(): boolean {
    return native.isLockHeld(this.#stream);
  }

  release(): void {
    this.#dispatcher.remove(this.#stream);
    this.#dispatcher.resolve(this.#stream);
    native.releaseLock(this.#stream);
  }

  [Symbol.dispose](): void {
    this.release();
  }
}
