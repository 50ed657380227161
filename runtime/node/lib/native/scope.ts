// Scopes: what ends together, with a session handle or when a signal aborts.
import { createError } from "../errors.js";

/** The functions that end a scope's members. A member that ends earlier removes its own. */
export type Scope = Set<() => void>;

/** One listener serves each signal, because Node warns if a signal has more than ten. */
const scopes = new WeakMap<AbortSignal, Scope>();

export function endAll(scope: Scope): void {
  for (const end of scope) end();
  scope.clear();
}

/** Calls `start` with the signal's scope. Rejects with the signal's reason if it aborts before `start` has resolved. */
export async function withSignal<Result>(
  signal: AbortSignal | undefined,
  start: (scope?: Scope) => Promise<Result>,
): Promise<Result> {
  if (!signal) return start();
  if (!isSignal(signal)) throw createError("BADOPTION", "the option `signal` must be an AbortSignal");
  signal.throwIfAborted();
  const result = await start(scopes.get(signal) ?? addScope(signal));
  signal.throwIfAborted();
  return result;
}

/** Avoids `instanceof`, because test runners have their own globals. */
export const isSignal = (value: unknown): boolean =>
  typeof (value as Partial<AbortSignal> | null | undefined)?.throwIfAborted === "function";

function addScope(signal: AbortSignal): Scope {
  const scope: Scope = new Set();
  scopes.set(signal, scope);
  signal.addEventListener("abort", () => endAll(scope), { once: true });
  return scope;
}
