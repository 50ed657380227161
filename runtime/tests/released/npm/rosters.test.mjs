// Rosters and channels.
import assert from "node:assert/strict";
import { test } from "node:test";

import { start, until } from "./support.mjs";

const TEN_MINUTES_MS = 600_000;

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
  const online = (await start(t)).roster("online", { reconnectWindow: TEN_MINUTES_MS });
  const page = new AbortController();
  await online.track("ann", null, { signal: page.signal });
  await online.track("bob", null);
  const connection = new AbortController();
  const updates = collect();
  const friends = await online.follow(new Set(["ann"]), updates, { signal: connection.signal });
  assert.deepEqual(changes(await updates.next()), [true, ["ann"], [], 1]);
  friends.add("bob");
  assert.deepEqual(changes(await updates.next()), [false, ["bob"], [], 2]);
  friends.remove("bob");
  assert.deepEqual(changes(await updates.next()), [false, [], ["bob"], 1]);
  page.abort();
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

test("an aborted session keeps its seat until its player returns, and end frees it", async (t) => {
  const table = (await start(t)).roster("table", { reconnectWindow: TEN_MINUTES_MS });
  const connection = new AbortController();
  assert(await table.tryTrack("ann", { level: 7 }, 1, { signal: connection.signal }));
  connection.abort();
  assert.equal(await table.tryTrack("bob", null, 1), null);
  assert.deepEqual(metas(await table.get("ann")), [{ level: 7 }]);

  const seat = await table.tryTrack("ann", { level: 8 }, 1);
  assert.deepEqual(metas(await table.get("ann")), [{ level: 8 }]);
  assert.equal(await seat.end(), true);
  assert(await table.tryTrack("bob", null, 1));
});

test("a session is away during its reconnect window, and ends at a later login or a kick", async (t) => {
  const online = (await start(t)).roster("online", { reconnectWindow: TEN_MINUTES_MS, exclusive: true });
  const connection = new AbortController();
  await online.track("ann", { level: 1 }, { signal: connection.signal });
  connection.abort();
  await until(async () => (await online.get("ann"))[0].away);

  const phone = await online.track("ann", { level: 2 });
  const desktop = await online.track("ann", { level: 3 });
  assert.equal(await phone.ended, "replaced");
  assert.deepEqual(metas(await online.get("ann")), [{ level: 3 }]);
  assert.equal(await online.kick("ann"), 1);
  assert.deepEqual([await desktop.ended, await online.count()], ["requested", 0]);
});

test("an offline event says when and why a player left, and returns if its handler fails", async (t) => {
  const online = (await start(t)).roster("online", { reportOffline: true });
  const events = [];
  async function save(event) {
    if (events.push(event) === 1) throw new Error("the database is down");
  }
  await online.onOffline(save, { after: 1000 });
  const began = Date.now();
  await (await online.track("ann", { level: 7 })).end();
  const { key, cause, meta, since } = await until(() => events[1]);
  assert.deepEqual([key, cause, meta, since > began - TEN_MINUTES_MS], ["ann", "ended", { level: 7 }, true]);
});
