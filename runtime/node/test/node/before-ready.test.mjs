// Calls wait until their node is ready.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Node } from "headcount";

import { nodeOptions, startNode } from "../harness/nodes.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";

const NOT_READY = { code: "TRYAGAIN", message: /is not ready.*1 of 2 nodes/ };

async function start(t, options) {
  const node = await Node.start(nodeOptions(options));
  t.after(() => node.kill());
  return node;
}

/** Starts a node that becomes ready only after `join`. */
async function startWaiting(t, options = {}) {
  const node = await start(t, { clusterSize: 2, ...options });
  const join = () => start(t, { clusterSize: 2, ...options, seeds: [node.me().address] });
  return { node, presence: node.presence, join };
}

test("calls right after the start see the cluster's data", TIMEOUT, async (t) => {
  const first = await startNode();
  t.after(() => first.kill());
  await first.presence.sadd("banned", "mallory");
  await first.presence.hset("coins", "alice", "500");
  await first.presence.set("token", "valid");
  await first.presence.incrby("id", 41);
  await first.roster("lobby").track("alice", {});

  const second = await start(t, { seeds: [first.me().address] });
  const { presence } = second;
  const results = await Promise.all([
    presence.sismember("banned", "mallory"),
    presence.hget("coins", "alice"),
    presence.get("token"),
    presence.del("token"),
    presence.incr("id"),
    second.roster("lobby").count(),
  ]);
  assert.deepEqual(results, [true, "500", "valid", 1, 42, 1]);
});

test("waiting calls keep their order, also against a message and the first call after ready", TIMEOUT, async (t) => {
  const { node, presence, join } = await startWaiting(t);
  const [seen, changes] = [[], []];
  await presence.subscribe("news", () => void presence.get("motd").then((it) => seen.push(it)), { gap() {} });
  const lobby = node.roster("lobby");
  const session = presence.session();
  const calls = [
    presence.set("motd", "old"),
    presence.watch("motd", (change) => changes.push(change.new)).then(() => "watching"),
    presence.set("motd", "new"),
    presence.incr("count"),
    presence.hincrby("hash", "field", 2),
    presence.hset("hash", "other", "x"),
    presence.sadd("set", "member"),
    session.sadd("set", "ephemeral"),
    lobby.track("alice", {}).then(() => "tracked"),
    presence.presences("lobby").then(Object.keys),
    presence.blpop("jobs", 0),
    presence.rpush("jobs", "one"),
  ];
  session.end();
  assert.equal(await presence.publish("news", "changed"), 1);
  await join();
  await node.ready();
  assert.equal(await presence.incr("count"), 2);
  const expected = [undefined, "watching", undefined, 1, 2, true, 1, 1, "tracked", ["alice"], ["jobs", "one"], 1];
  assert.deepEqual(await Promise.all(calls), expected);
  await until(() => seen.length > 0 && changes.length > 0);
  assert.deepEqual([seen, changes, await presence.smembers("set")], [["new"], ["new"], ["member"]]);
});

test("calls fail after homeWait, say why, and have no effect", TIMEOUT, async (t) => {
  const { node, presence, join } = await startWaiting(t, { limits: { homeWait: "200ms" } });
  const calls = [
    presence.set("motd", "hello"),
    presence.get("motd"),
    presence.incr("count"),
    presence.setNx("seat", "alice"),
    presence.track("lobby", "alice"),
    presence.watchPresences("lobby", () => {}),
    presence.history("chat").subscribe(() => {}),
    node.roster("lobby").tryTrack("bob", {}, 2),
    node.roster("lobby").follow(["bob"], () => {}),
    node.leaderboard("wins"),
    node.tryLock("boss"),
    node.matchmaking("duel").accept("alice"),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, NOT_READY)));
  await assert.rejects(node.save(1, 10), { code: "NOTSAVED", message: /is not ready/ });
  await join();
  await node.ready();
  assert.deepEqual([await presence.exists("motd", "count", "seat"), await node.roster("lobby").count()], [0, 0]);
});

test("synchronous reads throw, and waiting calls reject when the node stops", TIMEOUT, async (t) => {
  const { node, presence } = await startWaiting(t);
  assert.throws(() => presence.history("chat").recent(5), NOT_READY);
  assert.throws(() => node.actors("match").list("duel"), NOT_READY);
  assert.throws(() => node.matchmaking("duel").status("alice"), NOT_READY);
  assert.throws(() => node.matchmaking("duel").result("7"), NOT_READY);
  const rejected = assert.rejects(presence.get("motd"), { code: "CLOSED" });
  await node.leave();
  await rejected;
});
