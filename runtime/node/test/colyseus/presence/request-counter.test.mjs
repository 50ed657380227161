// Counting of concurrent room requests while home nodes fail.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { RequestCounter } from "../../../dist/colyseus/presence/request-counter.js";
import { useGlobalTimers } from "../../harness/timers.mjs";

useGlobalTimers();

const failure = (code, message) => Object.assign(new Error(message), { code });
const RETRYABLE = failure("TRYAGAIN", "TRYAGAIN nodes are joining or leaving");
const UNKNOWN = Object.assign(failure("ERR", "ERR any text"), { outcome: "unknown" });
const TOO_LONG = failure("ERR", "ERR a field of 100000 bytes is over the limit");

/** A fake home node that first fails with these errors. It applies the increment unless the error rules that out. */
function fakeHome(...failures) {
  const state = { count: 0, calls: 0 };
  const hincrbyex = async (_key, _field, by) => {
    state.calls++;
    const error = failures.shift();
    if (error !== RETRYABLE && error !== TOO_LONG) state.count += by;
    if (error) throw error;
    return state.count;
  };
  return { state, counts: new RequestCounter((increment) => increment({ hincrbyex })) };
}

/** Advances the mock timers until the promise settles. */
async function advanceUntilSettled(timers, promise) {
  let isSettled = false;
  promise.finally(() => (isSettled = true));
  while (!isSettled) {
    timers.tick(100);
    await setImmediate();
  }
  return promise;
}

const add = (counts, by) => counts.add("ch:game", "map:desert", by, 1);

test("a request is counted once after the home node fails over", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const { counts, state } = fakeHome(RETRYABLE, RETRYABLE);
  assert.equal(await advanceUntilSettled(mock.timers, add(counts, 1)), 1);
  assert.equal(await add(counts, -1), 0);
  assert.equal(state.count, 0);
});

test("after an unknown outcome an increment is retried and a decrement is not", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const { counts, state } = fakeHome(UNKNOWN, undefined, UNKNOWN);
  assert.equal(await advanceUntilSettled(mock.timers, add(counts, 1)), 2);
  await advanceUntilSettled(mock.timers, add(counts, -1));
  assert.equal(state.calls, 3);
  assert.equal(state.count, 1, "the next request waits a moment");
});

test("requests are counted locally after ten seconds without a home node", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const { counts, state } = fakeHome(...Array(1000).fill(RETRYABLE));
  const startedAt = Date.now();
  assert.deepEqual(await advanceUntilSettled(mock.timers, Promise.all([add(counts, 1), add(counts, 1)])), [1, 2]);
  assert.equal(Date.now() - startedAt, 10_000);
  const { calls } = state;
  assert.equal(await add(counts, 1), 3, "the next one does not wait as long");
  assert.equal(state.calls, calls + 1);
  for (const left of [2, 1, 0]) assert.equal(await add(counts, -1), left);
  assert.equal(state.calls, calls + 1, "they were counted only locally");
});

test("a permanent error is not retried", async () => {
  const { counts } = fakeHome(TOO_LONG);
  assert.equal(await add(counts, 1), 1);
  assert.equal(await add(counts, -1), 0);
});
