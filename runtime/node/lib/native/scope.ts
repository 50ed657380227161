// Scopes: what ends together, with a session handle or when a signal aborts.

/** The functions that end a scope's members. A member that ends earlier deletes its own. */
export interface Scope {
  add(end: () => void): void;
  delete(end: () => void): void;
}

/** One listener serves each signal, because Node warns if a signal has more than ten. It goes with the last callback. */
const listeners = new WeakMap<AbortSignal, { callbacks: Set<() => void>; listener: () => void }>();

function onAbort(signal: AbortSignal, callback: () => void): void {
  let entry = listeners.get(signal);
  if (!entry) {
    const callbacks = new Set<() => void>();
    listeners.set(signal, (entry = { callbacks, listener: () => endAll(callbacks) }));
    signal.addEventListener("abort", entry.listener, { once: true });
  }
  entry.callbacks.add(callback);
}

function offAbort(signal: AbortSignal, callback: () => void): void {
  const entry = listeners.get(signal);
  if (!entry?.callbacks.delete(callback) || entry.callbacks.size > 0) return;
  listeners.delete(signal);
  signal.removeEventListener("abort", entry.listener);
}

export function endAll(members: Set<() => void>): void {
  for (const end of members) end();
  members.clear();
}

/** The handles of one node that end with a signal. A signal that outlives the node keeps none of them. */
export class SignalScopes {
  readonly #signals = new Map<() => void, AbortSignal>();

  of(signal: AbortSignal | undefined): Scope | undefined {
    return signal ? new SignalScope(signal, this.#signals) : undefined;
  }

  /** Calls `start` with the signal's scope. Rejects with the signal's reason if it aborts before `start` has resolved. */
  run<Result>(signal: AbortSignal | undefined, start: (scope?: Scope) => Promise<Result>): Promise<Result> {
    return signal ? this.#runWith(signal, start) : start();
  }

  async #runWith<Result>(signal: AbortSignal, start: (scope?: Scope) => Promise<Result>): Promise<Result> {
    signal.throwIfAborted();
    const result = await start(this.of(signal));
    signal.throwIfAborted();
    return result;
  }

  clear(): void {
    for (const [end, signal] of this.#signals) offAbort(signal, end);
    this.#signals.clear();
  }
}

class SignalScope implements Scope {
  readonly #signal: AbortSignal;
  readonly #signals: Map<() => void, AbortSignal>;

  constructor(signal: AbortSignal, signals: Map<() => void, AbortSignal>) {
    this.#signal = signal;
    this.#signals = signals;
  }

  add(end: () => void): void {
    if (this.#signal.aborted) {
      end();
      return;
    }
    this.#signals.set(end, this.#signal);
    onAbort(this.#signal, end);
  }

  delete(end: () => void): void {
    this.#signals.delete(end);
    offAbort(this.#signal, end);
  }
}

/** A scope whose members end with either of two. */
export function eitherScope(first: Scope | undefined, second: Scope | undefined): Scope | undefined {
  if (!first || !second) return first ?? second;
  return {
    add: (end) => [first, second].forEach((scope) => scope.add(end)),
    delete: (end) => [first, second].forEach((scope) => scope.delete(end)),
  };
}

/** Settles like `work`, but rejects with the signal's reason if it aborts first while `mayReject` holds. The work continues. */
export function untilAborted<Result>(
  signal: AbortSignal | undefined,
  work: Promise<Result>,
  mayReject?: () => boolean,
): Promise<Result> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      if (mayReject?.() !== false) reject(signal.reason as Error);
    };
    if (signal.aborted) abort();
    else onAbort(signal, abort);
    const settle =
      <Value>(finish: (value: Value) => void) =>
      (value: Value): void => {
        offAbort(signal, abort);
        finish(value);
      };
    work.then(settle(resolve), settle(reject));
  });
}

/** Avoids `instanceof`, because test runners have their own globals. */
export const isSignal = (value: unknown): value is AbortSignal =>
  typeof (value as Partial<AbortSignal> | null | undefined)?.throwIfAborted === "function";
