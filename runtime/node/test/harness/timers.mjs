// Manual time for tests of the package's parts, whose timers otherwise ignore fake ones.
import promises from "node:timers/promises";

import timers from "../../dist/timers.js";

/** Makes the package in this process use the global timers and `Date`, so that a test can mock those. */
export function useGlobalTimers() {
  for (const name of ["setTimeout", "clearTimeout", "setInterval", "clearInterval"])
    timers[name] = (...args) => globalThis[name](...args);
  timers.sleep = (...args) => promises.setTimeout(...args);
  timers.wallTime = () => Date.now();
}
