// The `outcome` property of errors, which marks failed commands that have or may have taken effect.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Node } from "headcount";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

/** Starts two nodes, and waits until the first has replicated a write to the second. */
async function startPair(context, overrides = {}) {
  const options = { listen: "127.0.0.1:0", detectionTime: "10s", ...overrides };
  const node = await Node.start({ ...options, name: "node" });
  const peer = await Node.start({ ...options, name: "peer", seeds: [node.me().address] });
  context.after(() => [node, peer].forEach((each) => each.kill()));
  await peer.ready();
  await node.presence.acknowledged(1, 30_000).set("linked", "yes");
  return { node, peer };
}

test("a write that is not acknowledged in time is applied, and its outcome is unconfirmed", async (context) => {
  const { node, peer } = await startPair(context);
  peer.kill();
  for (const timeout of [0, 50]) {
    await assert.rejects(node.presence.acknowledged(1, timeout).set("key", timeout), { code: "ERR", outcome: "unconfirmed" });
    assert.equal(await node.presence.get("key"), String(timeout));
  }
});

test("the Colyseus driver keeps a room whose listing is unconfirmed", async (context) => {
  const { node, peer } = await startPair(context);
  const driver = new HeadcountDriver(new HeadcountPresence(node));
  await driver.boot();
  peer.kill();
  assert.equal(await driver.persist({ name: "game", roomId: "room" }, true), true);
  assert.equal(await driver.has("room"), true);
  await driver.shutdown();
});

test("the outcome of an atomic command is unknown if its home node crashes", async (context) => {
  // Without a majority, the remaining node cannot take over and execute the commands again.
  const { node, peer } = await startPair(context, { homeRequires: "majority", limits: { homeWait: "2s" } });
  // About half of the keys have their home on the peer.
  const increment = () => Array.from({ length: 64 }, (_, index) => node.presence.homed().incr(`count:${index}`));
  await Promise.allSettled(increment());
  const pending = increment();
  peer.kill();
  const errors = (await Promise.allSettled([...pending, ...increment()])).flatMap(({ reason }) => reason ?? []);
  assert.ok(errors.some(({ code, outcome }) => code === "ERR" && outcome === "unknown"), [...new Set(errors.map(String))].join("\n"));
});

test("a command that had no effect has no outcome", async (context) => {
  const { node } = await startPair(context);
  const hasNoOutcome = (error) => error.code === "ERR" && !("outcome" in error);
  await assert.rejects(node.presence.acknowledged(2, 50).set("key", "value"), hasNoOutcome);
  await assert.rejects(node.presence.homed().incr("linked"), hasNoOutcome);
});
