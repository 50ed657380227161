// The package's timers and clocks, which an application's fake timers do not replace.
//
// A node runs in real time, on its own thread. Under fake timers, the code that waits for it would hang, or time out
// when a test advances the clock. Jest replaces only the globals, even before this file is loaded. Vitest and
// `node --test` also replace the members of Node's modules, so those are copied here.
import { performance as realPerformance } from "node:perf_hooks";
import timers from "node:timers";
import promises from "node:timers/promises";

export const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate, clearImmediate } = timers;
export const { setTimeout: sleep, setImmediate: nextTurn } = promises;
export const performance: { now(): number; nodeTiming: { idleTime: number } } = realPerformance;
export const nextTick: (callback: (...args: never[]) => void) => void = process.nextTick.bind(process);

export function queueMicrotask(callback: () => void): void {
  void Promise.resolve().then(callback);
}

/** Whether a promise resolves within `timeout` milliseconds. */
export async function resolvesWithin(promise: Promise<unknown>, timeout: number): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  try {
    return await Promise.race([
      promise.then(() => true),
      // After a stall of this process, timers run before the events that have arrived meanwhile.
      new Promise<boolean>((resolve) => (timer = setTimeout(() => setImmediate(resolve, false), timeout))),
    ]);
  } finally {
    clearTimeout(timer);
  }
}

/** The milliseconds since a time that the application has read from `Date.now`, which may be a fake or have been set. */
export const applicationAge = (time: number): number => Math.max(0, Date.now() - time);

const RealDate = Date;

/** The milliseconds since 1970. */
export const wallTime = (): number => RealDate.now();
