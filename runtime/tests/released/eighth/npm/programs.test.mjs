// Small programs that use what the release 66d5626e (0.1.7) added to the npm package.
import assert from "node:assert/strict";
import { test } from "node:test";

import { start, until } from "./support.mjs";

const HOUR_MS = 3_600_000;

const metas = (sessions) => sessions.map(({ meta }) => meta);
const changes = ({ snapshot, arrived, gone, count }) => [snapshot, arrived, gone, count];

function parse(value) {
  if (typeof value.level !== "number") throw new TypeError("a player needs a level");
  return value;
}

/** A listener, whose `next` resolves with each of its arguments in turn. */
function collect() {
  const items = [];
  return Object.assign((item) => void items.push(item), { next: () => until(() => items.shift()) });
}

test("a roster is counted, listed and paged", async (t) => {
  const node = await start(t);
  const lobby = node.roster("lobby", { parse });
  await lobby.track("ann", { level: 7 });
  await lobby.track("ann", { level: 7 });
  const bob = await node.presence.track("lobby", "bob", "{}");
  assert.deepEqual([lobby.name, await lobby.count(), await lobby.get("cat")], ["lobby", 2, []]);
  const list = await lobby.list();
  assert.deepEqual([metas(list.ann), metas(list.bob)], [[{ level: 7 }, { level: 7 }], [null]]);

  await bob.update('{"level":3}');
  const [{ reference, meta }] = await lobby.get("bob");
  assert.deepEqual([reference, meta], [list.bob[0].reference, { level: 3 }]);
  const first = await lobby.page({ size: 1 });
  const last = await lobby.page({ after: first.next });
  assert.deepEqual([Object.keys(first.players), Object.keys(last.players), last.next], [["ann"], ["bob"], null]);
});

test("a watch reports a session until its signal aborts", async (t) => {
  const lobby = (await start(t)).roster("lobby");
  const connection = new AbortController();
  const { signal } = connection;
  const ann = await lobby.track("ann", { level: 7 }, { signal });
  const updates = collect();
  const watch = await lobby.watch(updates);
  assert.deepEqual(changes(await updates.next()), [true, ["ann"], [], 1]);
  await ann.update({ level: 8 });
  assert.deepEqual(metas((await updates.next()).players.ann), [{ level: 8 }]);
  connection.abort();
  assert.deepEqual(changes(await updates.next()), [false, [], ["ann"], 0]);
  await assert.rejects(ann.update({ level: 9 }), { code: "CLOSED" });
  await assert.rejects(lobby.track("bob", null, { signal }), (error) => error === signal.reason);
  watch.end();
});

test("a follower reports its players, and hides a reload", async (t) => {
  const online = (await start(t)).roster("online");
  const ann = await online.track("ann", null);
  await online.track("bob", null);
  const connection = new AbortController();
  const updates = collect();
  const friends = await online.follow(new Set(["ann"]), updates, { delayLeaves: HOUR_MS, signal: connection.signal });
  assert.deepEqual(changes(await updates.next()), [true, ["ann"], [], 1]);
  friends.add("bob");
  assert.deepEqual(changes(await updates.next()), [false, ["bob"], [], 2]);
  friends.remove("bob");
  assert.deepEqual(changes(await updates.next()), [false, [], ["bob"], 1]);
  ann.end();
  await until(async () => (await online.count()) === 1);
  await online.track("ann", null);
  assert.deepEqual(changes(await updates.next()), [false, [], [], 1]);
  connection.abort();
  assert.throws(() => friends.add("cat"), { code: "CLOSED" });
});

test("a player takes one seat, until it ends", async (t) => {
  const duel = (await start(t)).roster("duel");
  const sit = (player) => duel.tryTrack(player, null, 2, { signal: new AbortController().signal });
  const ann = await sit("ann");
  assert((await sit("bob")) && (await sit("bob")));
  assert.equal(await sit("cat"), null);
  assert.equal(await ann.end(), true);
  assert(await sit("cat"));
});

test("a channel carries JSON, and reports what it cannot decode", async (t) => {
  const node = await start(t);
  const levels = node.channel("levels", { parse });
  const [messages, undecodable] = [collect(), collect()];
  const subscription = await levels.subscribe(messages, { undecodable, gap() {}, end() {}, signal: new AbortController().signal });
  await levels.publish({ level: 7 });
  for (const text of ["{", "{}", '{"level":8}']) await node.presence.publish(levels.name, text);
  assert.deepEqual([await messages.next(), await messages.next()], [{ level: 7 }, { level: 8 }]);
  assert.deepEqual([await undecodable.next(), await undecodable.next()], [Buffer.from("{"), Buffer.from("{}")]);
  subscription.end();
});

test("a count does not fall during the delay", async (t) => {
  const { presence } = await start(t);
  const ann = await presence.track("room:1", "ann", "");
  const connection = new AbortController();
  const players = {};
  const listener = ({ counts }) => counts.forEach((count) => (players[count.topic] = count.players));
  await presence.watchPresenceCounts("room:", listener, { delayLeaves: HOUR_MS, signal: connection.signal });
  await until(() => players["room:1"]);
  ann.end();
  await presence.track("room:2", "bob", "");
  await until(() => players["room:2"]);
  assert.deepEqual(players, { "room:1": 1, "room:2": 1 });
  connection.abort();
});

test("the environment overrides the options only with fromEnv", async (t) => {
  // The test runner's own variables would be unknown settings.
  for (const name of Object.keys(process.env)) if (name.startsWith("HEADCOUNT_")) delete process.env[name];
  process.env.HEADCOUNT_NAME = "variable";
  const nameWith = async (fromEnv) => (await start(t, { name: "option", advertise: "auto", fromEnv })).me().name;
  assert.deepEqual([await nameWith(true), await nameWith(false)], ["variable", "option"]);
});
