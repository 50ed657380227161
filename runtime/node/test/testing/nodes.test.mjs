// Faults of nodes in the test's process. Nothing is polled after a fault, because it must have been noticed by then.
import assert from "node:assert/strict";
import { test } from "node:test";

import { TIMEOUT } from "../harness/processes.mjs";
import { namesUp, startCluster, tryAtomic } from "./support.mjs";

const players = async (node) => Object.keys(await node.roster("lobby").list()).sort();
const outcomes = (nodes) => Promise.all(nodes.map(tryAtomic));

test("the majority continues without the leader, and a heal merges both sides' writes", TIMEOUT, async (context) => {
  const cluster = await startCluster(context);
  const { nodes } = cluster;
  for (const node of nodes) assert.deepEqual(namesUp(node), ["node-1", "node-2", "node-3"]);
  const leader = await cluster.leader();
  const others = nodes.filter((it) => it !== leader);

  await cluster.partition(leader);
  assert.deepEqual(namesUp(leader), [leader.me().name]);
  assert.deepEqual(await outcomes([leader, ...others]), ["TRYAGAIN", "granted", "granted"]);
  assert.ok(others.includes(await cluster.leader()));
  await leader.roster("lobby").track("alice", null);
  await others[0].roster("lobby").track("bob", null);
  assert.deepEqual([await players(leader), await players(others[0])], [["alice"], ["bob"]]);

  await cluster.heal();
  for (const node of nodes)
    assert.deepEqual([await players(node), await node.presence.get("grants")], [["alice", "bob"], "2"]);
  assert.deepEqual(await outcomes(nodes), ["granted", "granted", "granted"]);
});

test("the survivor of two continues after the leader's crash, and takes its lock", TIMEOUT, async (context) => {
  const cluster = await startCluster(context, { nodes: 2 });
  const leader = await cluster.leader();
  const survivor = cluster.nodes.find((it) => it !== leader);
  await leader.roster("lobby").track("alice", null);
  await leader.lock("boss");

  await cluster.crash(leader);
  assert.deepEqual([await players(survivor), await tryAtomic(survivor)], [[], "granted"]);
  assert.equal(await cluster.leader(), survivor);
  await survivor.lock("boss");
  await assert.rejects(cluster.crash(leader), { code: "CLOSED", message: /has already stopped/ });
});

test("a partition is silent, and hides a crash behind it until the heal", TIMEOUT, async (context) => {
  const cluster = await startCluster(context, { nodes: 2 });
  const leader = await cluster.leader();
  const follower = cluster.nodes.find((it) => it !== leader);
  await cluster.partition(follower);
  assert.deepEqual(await outcomes([leader, follower]), ["granted", "TRYAGAIN"]);
  await cluster.crash(leader);
  assert.deepEqual([await tryAtomic(follower), await cluster.leader()], ["TRYAGAIN", undefined]);
  await cluster.heal();
  assert.equal(await tryAtomic(follower), "granted");
});

test("the leader's half of four continues, and no side of three does", TIMEOUT, async (context) => {
  const cluster = await startCluster(context, { nodes: 4 });
  const leader = await cluster.leader();
  const [a, b, c] = cluster.nodes.filter((it) => it !== leader);
  await cluster.partition([b, c]);
  assert.deepEqual(await outcomes([leader, a, b, c]), ["granted", "granted", "TRYAGAIN", "TRYAGAIN"]);
  await cluster.heal();
  await cluster.crash(c);

  await cluster.partition(a);
  await cluster.partition(b);
  assert.deepEqual(await outcomes([leader, a, b]), ["TRYAGAIN", "TRYAGAIN", "TRYAGAIN"]);
  await cluster.heal();
  assert.deepEqual(await outcomes([leader, a, b]), ["granted", "granted", "granted"]);
});

test("after two of three have crashed, the third continues unless they had disks", TIMEOUT, async (context) => {
  // The clusters run at the same time.
  const crashTwo = async (options) => {
    const cluster = await startCluster(context, options);
    const [a, b, c] = cluster.nodes;
    await cluster.crash([a, b]);
    return tryAtomic(c);
  };
  const voters = ["node-1", "node-2", "node-3"];
  const results = await Promise.all([{}, { persistent: true }, { options: { voters } }].map(crashTwo));
  assert.deepEqual(results, ["granted", "TRYAGAIN", "TRYAGAIN"]);
});

test("a node may leave by itself", TIMEOUT, async (context) => {
  const cluster = await startCluster(context, { nodes: 3 });
  const [a, b, c] = cluster.nodes;
  await a.leave();
  await cluster.crash(b);
  assert.deepEqual([namesUp(c), await tryAtomic(c)], [["node-3"], "granted"]);
});
