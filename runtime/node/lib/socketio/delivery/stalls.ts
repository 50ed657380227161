// Stall detection: whether this process was recently paused, or its event loop blocked.
import { performance, setInterval } from "../../timers.js";

const TICK_MS = 500;

/** How long a stall is remembered, in milliseconds. It covers reconnecting, and reading what has queued up. */
const MEMORY_MS = 10_000;

/** The time between two ticks from which queued messages may have expired, in milliseconds. */
const SHORT_STALL_MS = 1_000;

/** The times of the recent ticks, and of the last one before them. */
const ticks: number[] = [];

/** Starts the detection, which all adapters of the process share. */
export function detectStalls(): void {
  if (ticks.length > 0) return;
  const tick = (): void => {
    ticks.push(performance.now());
    while ((ticks[1] ?? Infinity) < performance.now() - MEMORY_MS) ticks.shift();
  };
  tick();
  setInterval(tick, TICK_MS).unref();
}

/** Whether the process has recently gone this many milliseconds without a tick. */
export function hasStalled(duration = SHORT_STALL_MS): boolean {
  return ticks.some((at, index) => (ticks[index + 1] ?? performance.now()) - at >= duration);
}
