// Polling for a condition, shared by all JavaScript test suites.
import assert from "node:assert/strict";
import { inspect, isDeepStrictEqual } from "node:util";

/** The milliseconds after which something that must happen counts as hung. */
export const HUNG_MS = 120_000;
const POLL_INTERVAL_MS = 10;

/** Polls until the result equals `expected` or, without one, is truthy. On timeout, fails with the last result. */
export async function until(poll, expected) {
  const deadline = performance.now() + HUNG_MS;
  for (;;) {
    const actual = await poll();
    if (expected === undefined ? actual : isDeepStrictEqual(actual, expected)) return;
    if (performance.now() > deadline) {
      assert.fail(
        `timed out waiting until ${poll} returns ${inspect(expected === undefined ? true : expected)}; it last returned ${inspect(actual)}`,
      );
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}
