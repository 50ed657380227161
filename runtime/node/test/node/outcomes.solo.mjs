// The `outcome` property of errors, which marks failed commands that have or may have taken effect.
//
// It runs alone, because a command must be sent before its `homeWait` ends.
import assert from "node:assert/strict";
import { test } from "node:test";

import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { native } from "../../dist/native/index.js";
import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { HUNG_MS, pause, start, until } from "../harness/processes.mjs";

/** Starts two nodes, and waits until the first has replicated a write to the second. */
async function startPair(context) {
  const node = await startNode({ name: "node" });
  const peer = await startNode({ name: "peer" }, [node]);
  context.after(() => [node, peer].forEach((each) => each.kill()));
  await node.presence.acknowledged(1, HUNG_MS).set("linked", "yes");
  return { node, peer };
}

/** Like `startPair`, but the peer is a child process. Unlike a killed peer, a paused one stays up without replying. */
async function startPausablePair(context, options = {}) {
  const node = await startNode({ ...options, name: "node" });
  context.after(() => node.kill());
  const { child } = await start("harness/peer.mjs", { ...options, name: "peer", seeds: [node.me().address] });
  context.after(() => child.kill("SIGKILL"));
  await node.presence.acknowledged(1, HUNG_MS).set("linked", "yes");
  return { node, child };
}

test("a write that is not acknowledged in time is applied, and its outcome is unconfirmed", async (context) => {
  const { node, child } = await startPausablePair(context);
  await pause(child);
  for (const timeout of [0, 50]) {
    await assert.rejects(node.presence.acknowledged(1, timeout).set("key", timeout), {
      code: "ERR",
      outcome: "unconfirmed",
    });
    assert.equal(await node.presence.get("key"), String(timeout));
  }
});

test("a write that requires no acknowledgement does not wait for any node", async (context) => {
  const { node, peer } = await startPair(context);
  // With a timeout of zero, a write fails if it has to wait at all.
  for (const presence of [node.presence, node.presence.acknowledged("all", 0)]) {
    for (let number = 0; number < 100; number++) await presence.acknowledged(0, 0).set("key", number);
  }
  peer.kill();
  await node.presence.acknowledged(0, 0).set("key", "alone");
  assert.equal(await node.presence.get("key"), "alone");
  for (const nodes of [-1, 0.5, NaN, "most"])
    assert.throws(() => node.presence.acknowledged(nodes, 50), { code: "BADOPTION" });
});

test("a reply that is not valid JSON is an error for its node alone", async (context) => {
  const { node, peer } = await startPair(context);
  await node.serve("load", () => 7);
  // Only a Rust handler can send such a reply, so replace it on its way to the native module.
  await peer.serve("load", () => "replace me");
  const { reply } = native;
  context.mock.method(native, "reply", (id, text) => reply(id, text === '"replace me"' ? "{not JSON" : text));
  await waitForReplication(peer);
  const replies = await node.askAll("load", null, HUNG_MS);
  assert.deepEqual(replies.node, { reply: 7 });
  assert.match(replies.peer.error, /reply from peer is not valid JSON/);
  await assert.rejects(node.ask("peer", "load", null, HUNG_MS), { code: "UNKNOWN", message: /not valid JSON/ });
});

test("the end of a seat says that a node has not confirmed it", async (context) => {
  const { node, child } = await startPausablePair(context, { limits: { subscribeWait: "50ms" } });
  const table = node.roster("table");
  const seat = await table.tryTrack("ann", null, 1);
  await pause(child);
  assert.equal(await seat.end(), false);
  assert.equal(await table.count(), 0);
});

test("the Colyseus driver keeps a room whose listing is unconfirmed", async (context) => {
  const { node, child } = await startPausablePair(context);
  const driver = new HeadcountDriver(new HeadcountPresence(node));
  await driver.boot();
  await pause(child);
  assert.equal(await driver.persist({ name: "game", roomId: "room" }, true), true);
  assert.equal(await driver.has("room"), true);
  await driver.shutdown();
});

test("the outcome of an atomic command is unknown if the leader crashes", async (context) => {
  // The remaining node does not vote, so it cannot take over and execute the commands again.
  const options = { voters: ["peer"], limits: { homeWait: "2s" } };
  const { node, child } = await startPausablePair(context, options);
  const increment = () => Array.from({ length: 64 }, (_, index) => node.presence.atomic().incr(`count:${index}`));
  // Commands time out until the nodes have elected a leader.
  await until(async () => (await Promise.allSettled(increment())).every(({ status }) => status === "fulfilled"));
  await pause(child);
  const pending = Promise.allSettled(increment());
  // The node has sent the commands by the time that a later write has timed out.
  await assert.rejects(node.presence.acknowledged(1, 50).set("later", "yes"), { outcome: "unconfirmed" });
  child.kill("SIGKILL");
  const errors = (await pending).flatMap(({ reason }) => reason ?? []);
  assert.ok(
    errors.some(({ code, outcome }) => code === "ERR" && outcome === "unknown"),
    [...new Set(errors.map(String))].join("\n"),
  );
});

test("a command that had no effect has no outcome", async (context) => {
  const { node } = await startPair(context);
  const hasNoOutcome = (error) => error.code === "ERR" && !("outcome" in error);
  await assert.rejects(node.presence.acknowledged(2, 50).set("key", "value"), hasNoOutcome);
  await assert.rejects(node.presence.atomic().incr("linked"), hasNoOutcome);
});
