// Settings, data, presence queries, locks, leaderboards, histories, logins and rooms.
import assert from "node:assert/strict";
import { test } from "node:test";

import { History, Leaderboard, Lock } from "headcount";

import { NODE_OPTIONS, start, until } from "./support.mjs";

async function twoNodes(t) {
  const first = await start(t);
  return [first, await start(t, { seeds: [first.me().address] })];
}

test("the environment overrides the options only with fromEnv", async (t) => {
  // The test runner's own variables would be unknown settings.
  for (const name of Object.keys(process.env)) if (name.startsWith("HEADCOUNT_")) delete process.env[name];
  process.env.HEADCOUNT_NAME = "variable";
  const nameWith = async (fromEnv) => (await start(t, { name: "option", advertise: "auto", fromEnv })).me().name;
  assert.deepEqual([await nameWith(true), await nameWith(false)], ["variable", "option"]);
});

test("a node has the data commands, and a rate limiter", async (t) => {
  const node = await start(t);
  const { presence } = node;
  await presence.hset("motd", "en", "welcome");
  await presence.owned().sadd("servers", node.me().name);
  assert.deepEqual([await presence.hget("motd", "en"), await presence.atomic().incr("tickets")], ["welcome", 1]);
  assert.equal(await presence.atomic().incrbyExpireNx("attempts:ann", 1, 3600), 1);
  assert((await presence.ttl("attempts:ann")) > 0);
});

test("presences are counted, paged and looked up", async (t) => {
  const { presence } = await start(t, { limits: { ...NODE_OPTIONS.limits, maxSubscriberMemoryBytes: "64MiB" } });
  await presence.track("room:1", "ann", "level 7");
  await presence.track("room:1", "bob", "");
  const count = { topic: "room:1", players: 2, sessions: 2 };
  assert.deepEqual([await presence.presenceCount("room:1"), await presence.presenceCounts("room:")], [count, [count]]);
  assert.deepEqual(await presence.topicsOf("bob"), ["room:1"]);
  const sessions = await presence.presencesOf("room:1", "ann");
  assert.deepEqual(sessions.map(({ meta }) => meta), ["level 7"]);
  assert.deepEqual(await presence.presencePage("room:1", { size: 1 }), { players: [{ key: "ann", sessions }], next: "ann" });
  const last = await presence.presencePage("room:1", { after: "ann", size: 1 });
  assert.deepEqual([last.players.map(({ key }) => key), last.next], [["bob"], null]);

  const updates = [];
  const watch = await presence.watchPresenceCounts("room:", (update) => updates.push(update));
  await until(() => updates.length === 1);
  await presence.track("room:2", "cat", "");
  await until(() => updates.length === 2);
  assert.deepEqual(updates, [
    { counts: [count], snapshot: true },
    { counts: [{ topic: "room:2", players: 1, sessions: 1 }], snapshot: false },
  ]);
  watch.end();
});

test("calls on one key take effect in order without being awaited", async (t) => {
  const { presence } = await start(t);
  const calls = [presence.rpush("jobs", "one"), presence.lpop("jobs"), presence.rpush("jobs", "two"), presence.lrange("jobs", 0, -1)];
  assert.deepEqual(await Promise.all(calls), [1, "one", 1, ["two"]]);
});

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
  const online = (await start(t)).roster("online", { exclusive: true });
  const alice = await online.track("alice", "in the lobby");
  const statuses = new Map();
  const friends = await online.follow(["alice"], ({ players, gone }) => {
    for (const [account, sessions] of Object.entries(players)) statuses.set(account, sessions[0].meta);
    for (const account of gone) statuses.set(account, null);
  });
  await alice.update("in a match");
  await until(() => statuses.get("alice") === "in a match");
  const phone = await online.track("alice", "on her phone");
  assert.equal(await alice.ended, "replaced");
  phone.end();
  await until(() => statuses.get("alice") === null);
  friends.end();
});

test("a list names each of its rooms, and an empty one selects nobody", async (t) => {
  const rooms = await (await start(t)).rooms("/");
  const ids = async (chosen) => (await chosen.sockets()).map(({ id }) => id).sort();
  const [ann, bob] = ["ann", "bob", "cat"].map((id) => rooms.connect(id, { packet() {}, gap() {} }));
  ann.join(["red", 1]);
  bob.join(new Set(["blue", "green"]));
  bob.leave(["green"]);
  await until(async () => (await ids(rooms.to([1, "blue"]))).join() === "ann,bob");
  await until(async () => (await ids(rooms.except(new Set(["red", "green"])))).join() === "bob,cat");
  await rooms.to(["cat"]).join(["red", "blue"]);
  await rooms.to("cat").leave(["blue"]);
  await until(async () => (await ids(rooms.to("red").except("blue"))).join() === "ann,cat");

  await rooms.to([]).disconnect();
  await rooms.to().disconnect();
  assert.deepEqual([await ids(rooms.to([])), await ids(rooms.except([]))], [[], ["ann", "bob", "cat"]]);
});
