// Nodes that have no leader, and how an operator continues.
import assert from "node:assert/strict";
import { after, test } from "node:test";

import { Node } from "headcount";

import { nodeOptions, startNode, waitForReplication } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";
import { TIMEOUT, pause, start, stopAll, until } from "../harness/processes.mjs";
import { ONE_VOTER, startVoter, waitForLeader } from "../harness/voter.mjs";
import { nextWarning } from "../harness/warnings.mjs";
import { client, closeAll, news } from "../socketio/harness/cluster.mjs";
import { startServer, stopAll as stopServers, synchronize } from "../socketio/harness/servers.mjs";

after(async () => {
  closeAll();
  await stopServers();
  stopAll();
});

const count = (node) => () => node.presence.atomic().incr("count");

test("only atomic calls fail, and an ignored message to a history ends no process", TIMEOUT, async (t) => {
  const voter = await startVoter(t);
  const [a, b] = await Promise.all(["a", "b"].map((name) => startServer(name, [{ node: voter }], { node: ONE_VOTER })));
  await synchronize(a, b);
  await waitForLeader(count(a.node));
  await voter.leave();
  for (const { node } of [a, b]) await waitForLeader(count(node), false);

  const chat = a.node.presence.history("chat");
  for (const call of [() => a.node.presence.setNx("key", ""), () => a.node.presence.lpop("jobs"), () => chat.clear()])
    await assert.rejects(call, { code: "TRYAGAIN" }, String(call));
  const warned = nextWarning(/a message or an update has failed: TRYAGAIN/);
  chat.publish("ignored");
  await warned;
  await assert.rejects(chat.publish("awaited"), { code: "TRYAGAIN" });
  const received = [];
  await b.node.presence.history("chat").subscribe(({ payload }) => received.push(payload));

  await a.node.roster("online", { exclusive: true }).track("ann", null);
  await until(() => b.node.roster("online").count(), 1);
  const socket = await client(b);
  a.io.in(socket.id).socketsJoin("guild");
  await until(async () => (await a.io.in("guild").fetchSockets()).length, 1);
  a.io.to("guild").emit("news", "hello");
  await until(() => news(socket), ["hello"]);

  await startVoter(t, [a.node.me().address]);
  await waitForLeader(count(a.node));
  await chat.publish("after");
  await until(() => received, ["after"]);
});

test("queued players wait for a leader, and then get one match", TIMEOUT, async (t) => {
  const voter = await startVoter(t);
  const node = await startNode(ONE_VOTER, [voter]);
  t.after(() => node.kill());
  const matchmaking = node.matchmaking("duel");
  const players = ["ann", "bob"];
  const assigned = [];
  await waitForLeader(count(node));
  await voter.leave();
  await waitForLeader(count(node), false);

  matchmaking.serve({ address: "game:1", capacity: 2 }, async ({ teams, accept }) => {
    await accept();
    assigned.push(teams.flat().sort());
  });
  for (const player of players) {
    matchmaking.follow(player, () => {});
    await matchmaking.pool("ranked", 2).enqueue(player, 0);
  }
  await assert.rejects(node.tryLock("season"), { code: "TRYAGAIN" });
  assert.deepEqual(assigned, []);

  await startVoter(t, [node.me().address]);
  await until(() => assigned, [players]);
  await until(() => players.map((player) => matchmaking.status(player).state), ["matched", "matched"]);
});

test("forget lets a node continue without the majority that has vanished", TIMEOUT, async (t) => {
  const options = { detectionTime: "3s" };
  const first = await start("harness/peer.mjs", {
    ...options,
    name: "first",
  });
  const second = await start("harness/peer.mjs", {
    ...options,
    name: "second",
    seeds: [first.address],
  });
  const node = await startNode({
    ...options,
    name: "last",
    seeds: [first.address, second.address],
  });
  t.after(() => node.kill());
  await waitForLeader(count(node));
  await waitForReplication(node);
  const before = await count(node)();
  assert.throws(() => node.forget("first"), {
    code: "NODEUP",
    message: /^cannot forget first: it is up/,
  });
  for (const name of ["other", ""]) assert.throws(() => node.forget(name), { code: "NOSUCHNODE" });
  assert.throws(() => node.forget(7), { code: "BADOPTION" });

  for (const { child } of [first, second]) await pause(child);
  await until(() => node.members().filter(({ state }) => state === "down").length, 2);
  await waitForLeader(count(node), false);
  assert.equal(node.proceed(), false);
  node.forget("first", "second");
  await waitForLeader(count(node));
  assert.equal(await count(node)(), before + 2);
  node.kill();
  for (const call of [() => node.forget("first"), () => node.proceed()]) assert.throws(call, { code: "CLOSED" });
});

test("a tryLock that the leader never answers has an unknown outcome", TIMEOUT, async (t) => {
  const options = { detectionTime: "20s" };
  const leader = await start("harness/peer.mjs", options);
  const node = await startNode({
    ...options,
    seeds: [leader.address],
    limits: { homeWait: "2s" },
  });
  t.after(() => node.kill());
  await node.lock("held");
  await pause(leader.child);
  await assert.rejects(node.tryLock("season"), { outcome: "unknown" });
});

test("forget refuses a node that the option voters names", TIMEOUT, async (t) => {
  const voter = await startVoter(t);
  assert.throws(() => voter.forget("voter"), { code: "VOTER" });
});

test("proceed starts a node without the rest of its cluster", TIMEOUT, async (t) => {
  const seeds = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const node = await Node.start(nodeOptions({ seeds, clusterSize: 3 }));
  t.after(() => node.kill());
  await until(() => node.proceed());
  await node.ready();
  await waitForLeader(count(node));
  assert.equal(node.proceed(), false);
});
