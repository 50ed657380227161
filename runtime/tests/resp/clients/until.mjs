// Waiting for a condition.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

/** Milliseconds after which something that must come true counts as hung. */
export const PATIENCE = 60_000;

/** Waits until `look` gives what is expected, and fails with the last thing that it gave. */
export async function until(look, expected = true) {
  const deadline = performance.now() + PATIENCE;
  for (;;) {
    const seen = await look();
    if (isDeepStrictEqual(seen, expected)) return;
    if (performance.now() > deadline) assert.deepEqual(seen, expected);
    await sleep(10);
  }
}
