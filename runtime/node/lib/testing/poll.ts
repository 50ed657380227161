// Polling in real time, with a deadline and a signal.
import { performance, resolvesWithin, sleep } from "../timers.js";

const INTERVAL_MS = 20;

/** The time that a check gets at least, so that the last one is not cut short by the deadline. */
const MIN_CHECK_MS = 1_000;

/** The result of `poll` if no check has returned. */
export const NO_ANSWER = Symbol("no answer");

export interface Limits {
  /** In the time of `performance.now`. */
  deadline: number;
  signal?: AbortSignal | undefined;
}

export const limitsOf = (timeout: number, signal?: AbortSignal): Limits => ({
  deadline: performance.now() + timeout,
  signal,
});

/**
 * Repeats `findProblem` until it finds none, and then resolves with `undefined`. At the deadline, it resolves with the
 * last problem. It rejects if the check does, or if the signal aborts.
 */
export async function poll<Problem>(
  findProblem: () => Promise<Problem | undefined>,
  { deadline, signal }: Limits,
): Promise<Problem | typeof NO_ANSWER | undefined> {
  let last: Problem | typeof NO_ANSWER | undefined = NO_ANSWER;
  for (;;) {
    signal?.throwIfAborted();
    const checking = findProblem();
    const hasAnswered = await answers(checking, Math.max(deadline - performance.now(), MIN_CHECK_MS), signal);
    signal?.throwIfAborted();
    if (hasAnswered) last = await checking;
    if (last === undefined || !hasAnswered || performance.now() >= deadline) return last;
    await sleep(INTERVAL_MS);
  }
}

/** Like `resolvesWithin`, but an abort ends the wait too. */
async function answers(promise: Promise<unknown>, timeout: number, signal?: AbortSignal): Promise<boolean> {
  let abort = (): void => undefined;
  const aborted = new Promise<void>((resolve) => (abort = resolve));
  signal?.addEventListener("abort", abort);
  if (signal?.aborted) abort();
  try {
    return await resolvesWithin(Promise.race([promise, aborted]), timeout);
  } finally {
    signal?.removeEventListener("abort", abort);
  }
}
