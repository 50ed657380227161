// How requests for one room are counted while homes fail.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { Counts } from "../../dist/colyseus/counts.js";

const failure = (code, message) => Object.assign(new Error(message), { code });
const REFUSED = failure("TRYAGAIN", "TRYAGAIN nodes are joining or leaving");
const UNKNOWN = Object.assign(failure("ERR", "ERR any text"), { outcome: "unknown" });
const TOO_LONG = failure("ERR", "ERR a field of 100000 bytes is over the limit");

/** A home that first fails in these ways, and whether it counts all the same. */
function home(...failures) {
  const state = { count: 0, calls: 0 };
  const hincrbyex = async (_key, _field, by) => {
    state.calls++;
    const error = failures.shift();
    if (error !== REFUSED && error !== TOO_LONG) state.count += by;
    if (error) throw error;
    return state.count;
  };
  return { state, counts: new Counts(async () => ({ hincrbyex })) };
}

/** Lets time pass until a promise is settled. */
async function passing(time, promise) {
  let isSettled = false;
  promise.finally(() => (isSettled = true));
  while (!isSettled) {
    time.tick(100);
    await setImmediate();
  }
  return promise;
}

const add = (counts, by) => counts.add("ch:game", "map:desert", by, 1);

test("a request is counted once by the home that takes over", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const { counts, state } = home(REFUSED, REFUSED);
  assert.equal(await passing(mock.timers, add(counts, 1)), 1);
  assert.equal(await add(counts, -1), 0);
  assert.equal(state.count, 0);
});

test("without a known outcome it is counted again, and its end is not, so that no two get 1", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const { counts, state } = home(UNKNOWN, undefined, UNKNOWN);
  assert.equal(await passing(mock.timers, add(counts, 1)), 2);
  await passing(mock.timers, add(counts, -1));
  assert.equal(state.calls, 3);
  assert.equal(state.count, 1, "the next request waits a moment");
});

test("when no home has answered for ten seconds the process counts alone", async ({ mock }) => {
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const { counts, state } = home(...Array(1000).fill(REFUSED));
  const began = Date.now();
  assert.deepEqual(await passing(mock.timers, Promise.all([add(counts, 1), add(counts, 1)])), [1, 2]);
  assert.equal(Date.now() - began, 10_000);
  const { calls } = state;
  assert.equal(await add(counts, 1), 3, "the next one does not wait as long");
  assert.equal(state.calls, calls + 1);
  for (const left of [2, 1, 0]) assert.equal(await add(counts, -1), left);
  assert.equal(state.calls, calls + 1, "homes did not count them");
});

test("what no home will ever count does not wait", async () => {
  const { counts } = home(TOO_LONG);
  assert.equal(await add(counts, 1), 1);
  assert.equal(await add(counts, -1), 0);
});
