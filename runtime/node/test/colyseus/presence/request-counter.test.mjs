// Counting of concurrent room requests while the leader fails.
import assert from "node:assert/strict";
import { beforeEach, mock, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { RequestCounter } from "../../../dist/colyseus/presence/request-counter.js";
import { useGlobalTimers } from "../../harness/timers.mjs";

useGlobalTimers();
beforeEach(() => {
  mock.timers.reset();
  mock.timers.enable({ apis: ["setTimeout", "Date"] });
});

const failure = (code, message) => Object.assign(new Error(message), { code });
const RETRYABLE = failure("TRYAGAIN", "TRYAGAIN nodes are joining or leaving");
const UNKNOWN = Object.assign(failure("ERR", "ERR any text"), { outcome: "unknown" });
const TOO_LONG = failure("ERR", "ERR a field of 100000 bytes is over the limit");

/** A fake leader that first fails with these errors. It applies the increment unless the error rules that out. */
function fakeLeader(...failures) {
  const state = { count: 0, calls: 0, failures };
  const incrby = async (_key, by) => {
    state.calls++;
    const error = state.failures.shift();
    if (error !== RETRYABLE && error !== TOO_LONG) state.count += by;
    if (error) throw error;
    return state.count;
  };
  const counts = new RequestCounter((increment) => increment({ incrby, hincrbyex: (key, _, by) => incrby(key, by) }));
  counts.canFailRequests = true;
  return { state, counts };
}

const OUTAGE = Array(1000).fill(RETRYABLE);

async function advance(milliseconds, isDone = () => false) {
  await setImmediate();
  for (let passed = 0; passed < milliseconds && !isDone(); passed += 100) {
    mock.timers.tick(100);
    await setImmediate();
  }
}

/** Advances the mock timers until the promise resolves, for at most two minutes. */
async function resultOf(promise) {
  let result;
  promise.then((value) => (result = value));
  await advance(120_000, () => result !== undefined);
  return result;
}

const add = (counts, by) => resultOf(counts.add("ch:game", "map:desert", by, 1));

test("a request is counted once after a failover", async () => {
  const { counts, state } = fakeLeader(RETRYABLE, RETRYABLE);
  assert.equal(await add(counts, 1), 1);
  assert.equal(counts.failureOf("game"), undefined);
  assert.equal(await add(counts, -1), 0);
  assert.equal(state.count, 0);
});

test("after an unknown outcome an increment is retried and a decrement is not", async () => {
  const { counts, state } = fakeLeader(UNKNOWN, undefined, UNKNOWN);
  assert.equal(await add(counts, 1), 2);
  await add(counts, -1);
  assert.equal(state.calls, 3);
  assert.equal(state.count, 1, "the next request waits a moment");
});

test("without a leader a request fails after a second, and later ones at once", async () => {
  const { counts, state } = fakeLeader(...OUTAGE);
  await add(counts, 1);
  assert.equal(Date.now(), 1_000);
  assert.deepEqual([counts.failureOf("game"), counts.failureOf("other")], [{ error: RETRYABLE }, undefined]);
  const { calls } = state;
  await add(counts, 1);
  assert.deepEqual([Date.now(), state.calls], [1_000, calls + 1]);

  state.failures = [];
  for (const by of [-1, -1]) await add(counts, by);
  assert.equal(state.count, 0, "requests that were not counted are not subtracted");
  await advance(100);
  assert.equal(counts.failureOf("game"), undefined);
});

test("a permanent error is not retried", async () => {
  const { counts, state } = fakeLeader(TOO_LONG);
  await add(counts, 1);
  assert.deepEqual([counts.failureOf("game"), state.calls], [{ error: TOO_LONG }, 1]);
});

test("with another driver a request waits for a leader, and is dropped after a minute", async () => {
  const { counts, state } = fakeLeader(...OUTAGE);
  counts.canFailRequests = false;
  assert.equal(await add(counts, 1), undefined);
  assert.ok(state.calls < 80, `${state.calls} calls`);
  state.failures = [RETRYABLE, RETRYABLE];
  assert.equal(await add(counts, 1), 1);
  assert.equal(state.count, 1);
});

test("a failed decrement follows the outage only if its count does not expire", async () => {
  for (const [change, left] of [
    [(counts, by) => resultOf(counts.addToKey("c:game", by)), 0],
    [add, 1],
  ]) {
    const { counts, state } = fakeLeader(undefined, ...OUTAGE);
    for (const by of [1, -1]) await change(counts, by);
    await advance(5_000);
    state.failures = [];
    await advance(5_000);
    assert.equal(state.count, left);
  }
});
