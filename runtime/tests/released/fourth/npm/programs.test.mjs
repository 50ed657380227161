// Small programs that use what the release 28a0c01b (0.1.3) added to the npm package.
import assert from "node:assert/strict";
import { test } from "node:test";

import { History, Leaderboard, Lock, Node, PlayerSession, Players } from "headcount";
import { Redis } from "ioredis";

import { NODE_OPTIONS, until } from "./support.mjs";

async function start(t, options) {
  const node = await Node.start({ ...NODE_OPTIONS, ...options });
  t.after(() => node.kill());
  await node.ready();
  return node;
}

async function twoNodes(t) {
  const first = await start(t);
  return [first, await start(t, { seeds: [first.me().address] })];
}

test("a lock has one holder at a time", async (t) => {
  const [first, second] = await twoNodes(t);
  const lock = await first.lock("daily-quests");
  assert(lock instanceof Lock && lock.isHeld);
  assert.equal(await second.tryLock("daily-quests"), null);
  lock.release();
  const next = await second.lock("daily-quests");
  await second.leave();
  await next.lost;
  assert.deepEqual([lock.isHeld, next.isHeld, (await first.tryLock("other")).isHeld], [false, false, true]);
});

test("leaderboards keep the summed, latest or best score", async (t) => {
  const node = await start(t);
  const points = await node.leaderboard("points");
  assert(points instanceof Leaderboard);
  const submit = (match, score) => Promise.all([points.add("summed", match, score), points.set("latest", match, score), points.keepBest("best", match, score)]);
  assert.deepEqual(await submit("m1", 2.5), [2.5, 2.5, 2.5]);
  assert.deepEqual(await submit("m2", 1.25), [3.75, 1.25, 2.5]);
  assert.deepEqual(await submit("m2", 100), [3.75, 1.25, 2.5]);
  assert.equal(await points.award("whole", "m1", 7), 7);
  await assert.rejects(points.award("whole", "m2", 0.5), { code: "BADOPTION" });
  await points.remove("whole");
  assert.deepEqual([points.players(), points.place("whole"), points.place("best").place], [3, null, 2]);

  const lowest = await node.leaderboard("points", { lowestFirst: true });
  const rows = (entries) => entries.map(({ place, player, score }) => [place, player, score]);
  assert.deepEqual(rows(lowest.top(1)), [[1, "latest", 1.25]]);
  assert.deepEqual(rows(lowest.around("summed", 1)), [[2, "best", 2.5], [3, "summed", 3.75]]);
  assert.deepEqual(rows(lowest.among(["summed", "nobody"])), [[1, "summed", 3.75]]);
  lowest.close();
});

test("a subscriber resumes a history, and receives a gap", async (t) => {
  const node = await start(t);
  const chat = node.presence.history("guild:7", { maxLen: 2, maxAge: 86_400_000 });
  assert(chat instanceof History);
  const ids = [];
  for (const message of ["one", "two", "three", "four"]) ids.push(await chat.publish(message));
  assert.deepEqual(chat.recent(10).map(({ id, payload }) => [id, payload]), [[ids[2], "three"], [ids[3], "four"]]);
  for (const [after, expected] of [[ids[2], ["four"]], [ids[0], ["gap", "three", "four"]]]) {
    const received = [];
    const subscription = await chat.subscribe(({ payload }) => received.push(payload), { after, gap: () => received.push("gap") });
    await until(() => received.includes("four"));
    subscription.end();
    assert.deepEqual(received, expected);
  }
  await chat.clear();
  assert.deepEqual(chat.recent(10), []);
});

test("an account has one session, and friends see its status", async (t) => {
  const [first, second] = await twoNodes(t);
  const desktop = await first.players.login("alice", "in the lobby");
  assert(first.players instanceof Players && desktop instanceof PlayerSession);
  const statuses = new Map();
  const friends = await first.players.follow(["alice", "bob"], (account, status) => statuses.set(account, status));
  desktop.setStatus("in a match");
  await until(() => statuses.get("alice") === "in a match");
  assert.deepEqual(first.players.online(["alice", "bob"]), new Map([["alice", "in a match"]]));

  await until(() => second.players.online(["alice"]).has("alice"));
  const phone = await second.players.login("alice");
  assert.deepEqual([await desktop.ended, desktop.isCurrent, phone.isCurrent], ["replaced", false, true]);
  phone.end();
  await until(() => statuses.get("alice") === null);
  friends.end();
  const bob = await second.players.login("bob");
  await second.leave();
  assert.equal(await bob.ended, "nodeStopped");
});

test("a socket reports why it was disconnected", async (t) => {
  const rooms = await (await start(t)).rooms("/");
  let reason;
  const socket = rooms.connect("alice", { packet() {}, end: () => (reason = socket.disconnectReason) });
  await rooms.disconnect();
  assert.equal(await until(() => reason), "requested");
});

test("a node runs the scripts of Redis clients in primary mode", async (t) => {
  const resp = { listen: "127.0.0.1:0", mode: "primary", scriptTimeout: "10s", livenessTimeout: "1h", maxOwnedEntries: 500, maxPresenceSubscriptions: 20 };
  const node = await start(t, { clientGrace: "7s", resp });
  const redis = new Redis(`redis://${node.respAddress}`, { retryStrategy: null });
  assert.equal(await redis.eval("return redis.call('INCRBY', KEYS[1], ARGV[1])", 1, "gold", 5), 5);
  assert.equal(await node.presence.atomic().incr("gold"), 6);
  await redis.quit();
});
