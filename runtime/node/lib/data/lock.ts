// Cluster-wide locks.
import { checkCalls } from "../arguments/check.js";
import { LOCK } from "../arguments/signatures.js";
import { createError } from "../errors.js";
import type { CallOptions } from "../handles.js";
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import { native } from "../native/index.js";
import type { Scope } from "../native/scope.js";
import { clearTimeout, setTimeout } from "../timers.js";

export interface LockOptions extends CallOptions {
  /**
   * How many milliseconds to wait for the lock before the call rejects with `TRYAGAIN`. By default it waits indefinitely.
   * Unlike a `signal`, it has no effect once the lock is held.
   */
  timeout?: number | undefined;
}

/** A cluster-wide lock, held until it is released or disposed of, its `signal` aborts, or the node is gone. */
export class Lock {
  /** Resolves when this node has lost the lock, which includes an abort. It does not resolve after `release`. */
  readonly lost: Promise<void>;
  readonly #dispatcher: Dispatcher;
  /** The native stream that owns the lock. It has no items, and ends when the lock is lost. */
  readonly #stream = nextCallId();
  readonly #scope: Scope | undefined;
  readonly #lose: () => void;

  static {
    checkCalls(this.prototype, LOCK);
  }

  private constructor(dispatcher: Dispatcher, scope: Scope | undefined) {
    this.#dispatcher = dispatcher;
    this.#scope = scope;
    let resolveLost: () => void;
    this.lost = new Promise((resolve) => (resolveLost = resolve));
    this.#lose = () => {
      this.release();
      resolveLost();
    };
    dispatcher.listen(this.#stream, { item: () => undefined, end: this.#lose });
    scope?.add(this.#lose);
  }

  /** @internal Resolves with `null` only if `waits` is false. */
  static async acquire(
    node: number,
    dispatcher: Dispatcher,
    name: string,
    waits: boolean,
    { signal, timeout }: LockOptions,
  ): Promise<Lock | null> {
    dispatcher.requireCluster("node.lock");
    return dispatcher.signals.run(signal, async (scope) => {
      const lock = new Lock(dispatcher, scope);
      const giveUp = (): void => {
        const message = `TRYAGAIN the lock was not available within ${String(timeout)} ms; try again later`;
        dispatcher.reject(lock.#stream, createError("TRYAGAIN", message));
      };
      const timer = timeout ? setTimeout(giveUp, timeout) : undefined;
      let isAcquired = false;
      try {
        native.lock(node, name, waits, lock.#stream);
        isAcquired = (await dispatcher.waitFor(lock.#stream)) === 1;
      } finally {
        clearTimeout(timer);
        if (!isAcquired) lock.release();
      }
      return isAcquired ? lock : null;
    });
  }

  /** Whether this node still holds the lock. It is lost when the lease expires, so check before each step. */
  get isHeld(): boolean {
    return native.isLockHeld(this.#stream);
  }

  release(): void {
    this.#scope?.delete(this.#lose);
    this.#dispatcher.remove(this.#stream);
    this.#dispatcher.resolve(this.#stream);
    native.releaseLock(this.#stream);
  }

  [Symbol.dispose](): void {
    this.release();
  }
}
