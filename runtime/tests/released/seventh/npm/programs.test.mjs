// Small programs that use what the release fbc877f1 (0.1.6) added to the npm package.
import assert from "node:assert/strict";
import { test } from "node:test";

import { HeadcountPresence, gapTopic } from "headcount/colyseus";

import { NODE_OPTIONS, start, until } from "./support.mjs";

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

test("a delayed leave hides a reload", async (t) => {
  const { presence } = await start(t);
  const page = await presence.track("room", "ann", "old");
  const diffs = [];
  const watch = await presence.watchPresences("room", (diff) => diffs.push(diff), { delayLeaves: 3_600_000 });
  await until(() => diffs.length === 1);
  await page.end();
  await presence.track("room", "ann", "new");
  await until(() => diffs.length === 2);
  assert.deepEqual(diffs.map(({ arrived, gone }) => [arrived, gone]), [[["ann"], []], [[], []]]);
  watch.end();
});

test("calls on one key take effect in order without being awaited", async (t) => {
  const { presence } = await start(t);
  const calls = [presence.rpush("jobs", "one"), presence.lpop("jobs"), presence.rpush("jobs", "two"), presence.lrange("jobs", 0, -1)];
  assert.deepEqual(await Promise.all(calls), [1, "one", 1, ["two"]]);
});

test("the status shows that the queue has refused a ticket", async (t) => {
  const matchmaking = (await start(t)).matchmaking("battle");
  const followers = ["ann", "bob"].map((player) => matchmaking.follow(player, () => {}));
  const pool = matchmaking.pool("duel", 2);
  await pool.enqueue("ann", 1500);
  await until(async () => (await pool.stats())?.players === 1);
  await matchmaking.pool("duel", 3).enqueue("bob", 1500);
  const refused = await until(() => matchmaking.status("bob").refused);
  assert.deepEqual([refused.pool, refused.code, typeof refused.message], ["duel", "ERR", "string"]);
  followers.forEach((follower) => follower.end());
});

test("an application has its own rooms", async (t) => {
  const node = await start(t);
  const [shop, game] = [await node.rooms("/", { application: "shop" }), await node.rooms("/")];
  const packets = [];
  await shop.connect("ann", { packet: (packet) => packets.push(packet), gap: () => packets.push("a gap") });
  await game.broadcast("tick");
  await shop.broadcast("sale");
  await until(() => packets.length > 0);
  assert.deepEqual(packets, ["sale"]);
});

test("a Colyseus process receives a gap when another node crashes", async (t) => {
  const node = await start(t);
  const other = await start(t, { seeds: [node.me().address] });
  const presence = new HeadcountPresence(node);
  t.after(() => presence.shutdown());
  const [gifts, gaps] = [[], []];
  await presence.subscribe("gifts", (gift) => gifts.push(gift));
  await presence.subscribe(gapTopic("gifts"), (gap) => gaps.push(gap));
  await other.presence.publish("gifts", JSON.stringify("sword"));
  await until(() => gifts.length > 0);
  await other.kill();
  assert.deepEqual(await until(() => gaps[0]), { topic: "gifts", missed: undefined });
});
