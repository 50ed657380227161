// The package's timers and clocks, which an application's fake timers do not replace.
//
// A node runs in real time, on its own thread. Under fake timers, the code that waits for it would hang, or time out
// when a test advances the clock. Jest replaces only the globals, even before this file is loaded. Vitest and
// `node --test` also replace the members of Node's modules, so those are copied here.
import { performance as realPerformance } from "node:perf_hooks";
import timers from "node:timers";
import promises from "node:timers/promises";

export const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate } = timers;
export const { setTimeout: sleep, setImmediate: nextTurn } = promises;
export const performance: { now(): number; nodeTiming: { idleTime: number } } = realPerformance;
export const nextTick: (callback: (...args: never[]) => void) => void = process.nextTick.bind(process);

export function queueMicrotask(callback: () => void): void {
  void Promise.resolve().then(callback);
}

const RealDate = Date;

/** The milliseconds since 1970. */
export const wallTime = (): number => RealDate.now();
