// Room listings, which must behave as in Colyseus' own drivers.
import assert from "node:assert/strict";
import { after, beforeEach, test } from "node:test";

import { initializeRoomCache, subscribeIPC } from "@colyseus/core";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { startNode, waitForReplication, waitUntilAlone } from "../../harness/nodes.mjs";
import { pause, until } from "../../harness/processes.mjs";
import { waitForLeader } from "../../harness/voter.mjs";
import { nextWarning } from "../../harness/warnings.mjs";
import { server } from "../../socketio/harness/cluster.mjs";

const ROOMS = "headcount:colyseus:rooms";

const node = await startNode();
const [driver, other] = [1, 2].map(() => new HeadcountDriver(new HeadcountPresence(node)));
const listing = (overrides = {}) =>
  initializeRoomCache({ name: "game", roomId: "room", processId: "one", ...overrides });

beforeEach(() => driver.clear());
after(async () => {
  await driver.shutdown();
  await other.shutdown();
  node.kill(); // leaving would wait for the peers that the tests have killed
});

test("a room cannot be inserted again while it is listed", async () => {
  const room = listing();
  assert.equal(await driver.insert(room), true);
  assert.equal(await driver.insert(room), false);
  assert.equal(await other.insert(listing({ processId: "two" })), false);
  await node.presence.del("headcount:colyseus:claim:room"); // as it expires after ten seconds
  assert.equal(await other.insert(listing({ processId: "two" })), false);
  assert.equal((await other.findOne({ roomId: "room" })).processId, "one");
  assert.equal(await driver.remove("room"), true);
  assert.equal(await other.insert(listing({ processId: "two" })), true);
});

test("only one of two concurrent inserts of a room succeeds", async () => {
  const outcomes = await Promise.all([driver, other].map((driver, n) => driver.insert(listing({ processId: `${n}` }))));
  assert.deepEqual([...outcomes].sort(), [false, true]);
  assert.equal((await driver.findOne({ roomId: "room" })).processId, `${outcomes.indexOf(true)}`);
  await other.remove("room");
});

test("queries return copies that the caller may mutate", async () => {
  await driver.persist(listing({ metadata: { mode: { name: "duel" } } }), true);
  const lookups = [
    async () => (await driver.query({}))[0],
    () => driver.findOne({ name: "game" }),
    () => driver.findOne({ roomId: "room" }),
    async () => (await driver.findByIds(["room"])).get("room"),
  ];
  for (const lookup of lookups) {
    const room = await lookup();
    assert.deepEqual(room.metadata, { mode: { name: "duel" } });
    room.metadata.mode.name = "race";
    room.clients = 5;
  }
  assert.equal((await driver.query({}))[0].clients, 0);
});

test("an update lists a new room, but not a removed one", async () => {
  const room = listing();
  assert.equal(await driver.persist(room), true);
  assert.equal(await driver.has("room"), true);
  await driver.persist(room, true);
  await driver.remove("room");
  assert.equal(await driver.persist(room), false);
  assert.equal(await driver.update(room, { $inc: { clients: 1 }, $set: { locked: true } }), false);
  assert.equal(await driver.has("room"), false);
  assert.deepEqual([room.clients, room.locked], [1, true]);
});

test("a room without an id is updated but not listed", async () => {
  const room = listing({ roomId: undefined });
  await driver.update(room, { $set: { locked: true } });
  assert.equal(room.locked, true);
  assert.equal(await driver.remove(undefined), false);
  assert.deepEqual(await driver.query({}), []);
});

test("rooms are filtered and sorted by their fields and metadata", async () => {
  for (const [roomId, clients, level] of [
    ["a", 1, 3],
    ["b", 3, 1],
    ["c", 2, 2],
  ]) {
    await driver.persist(listing({ roomId, clients, metadata: { level } }), true);
  }
  const ids = async (...args) => (await driver.query(...args)).map(({ roomId }) => roomId);
  assert.deepEqual(await ids({}, { clients: -1 }), ["b", "c", "a"]);
  assert.deepEqual(await ids({}, { level: "asc" }), ["b", "c", "a"]);
  assert.deepEqual(await ids({ level: 2, locked: false }), ["c"]);
  assert.deepEqual(await ids({ level: 4 }), []);
  assert.equal((await driver.findOne({ name: "game" }, { clients: "desc" })).roomId, "b");
});

test("a room that is removed during its insert is not listed", async () => {
  const inserting = driver.insert(listing());
  await driver.remove("room");
  await inserting;
  assert.equal(await driver.has("room"), false);
});

test("queries do not read all listings again", async (t) => {
  for (let map = 0; map < 50; map++) await other.persist(listing({ roomId: `room-${map}`, metadata: { map } }), true);
  assert.equal((await driver.query({})).length, 50);
  const hgetall = t.mock.method(node.presence, "hgetall");
  const found = await Promise.all(Array.from({ length: 50 }, (_, map) => driver.findOne({ name: "game", map })));
  assert.deepEqual(
    found.map(({ roomId }) => roomId),
    Array.from({ length: 50 }, (_, map) => `room-${map}`),
  );
  assert.equal(hgetall.mock.callCount(), 0);
  await other.clear();
});

test("a query sees a listing as soon as the node has it, and its own driver's update at once", async () => {
  for (let count = 1; count <= 50; count++) {
    await node.presence.hset(ROOMS, `room-${count}`, JSON.stringify({ roomId: `room-${count}` }));
    assert.equal((await driver.query({})).length, count);
  }
  const room = listing();
  await driver.persist(room, true);
  void driver.update(room, { $set: { locked: true } });
  assert.equal(await driver.findOne({ name: "game", locked: false }), undefined);
});

test("queries follow updates by another process, also after the watch has missed some", async (t) => {
  const small = await startNode({ limits: { watcherQueue: 16 } });
  t.after(() => small.kill());
  const reader = new HeadcountDriver(new HeadcountPresence(small));
  await reader.boot();
  for (const clients of [1, 2]) {
    for (let n = 0; n < 2_000; n++) void small.presence.hset(ROOMS, n, JSON.stringify({ roomId: `${n}`, clients }));
    await until(async () => (await reader.query({ clients })).length === 2_000);
  }
  await small.presence.del(ROOMS);
  assert.deepEqual(await reader.query({}), []);
});

test("queries agree with a scan of all rooms, on more fields than are indexed", async () => {
  const values = [undefined, null, 0, 1, "1", true, { nested: 1 }];
  const names = Array.from({ length: 40 }, (_, n) => `field${n}`);
  const rooms = new Map();
  let seed = 1;
  const pick = (items) => items[(seed = (seed * 48_271) % 2_147_483_647) % items.length];
  for (let step = 0; step < 400; step++) {
    const roomId = pick([..."abcdefghijkl"]);
    if (step % 5 === 4) {
      rooms.delete(roomId);
      await driver.remove(roomId);
    } else {
      rooms.set(roomId, Object.fromEntries(names.map((name) => [name, pick(values)])));
      await driver.persist(listing({ roomId, metadata: rooms.get(roomId) }));
    }
    const conditions = Object.fromEntries(
      Array.from({ length: 1 + (step % 2) }, () => [pick(names), pick(values.slice(0, -1))]),
    );
    const expected = [...rooms].filter(([, metadata]) =>
      Object.entries(conditions).every(([name, value]) => value !== undefined && metadata[name] === value),
    );
    assert.deepEqual(
      (await driver.query(conditions)).map(({ roomId }) => roomId).sort(),
      expected.map(([roomId]) => roomId).sort(),
    );
  }
});

test("an invalid listing is ignored with a warning", async () => {
  const warned = nextWarning(/ignoring the field garbled/);
  await driver.persist(listing(), true);
  await node.presence.hset(ROOMS, "garbled", "{");
  assert.equal((await driver.query({})).length, 1);
  await warned;
  await node.presence.hdel(ROOMS, "garbled");
});

/** Starts a second node with a driver. */
async function peer(t) {
  const peerNode = await startNode({}, [node]);
  const peerDriver = new HeadcountDriver(new HeadcountPresence(peerNode));
  t.after(async () => (await peerDriver.shutdown(), peerNode.kill()));
  await peerDriver.boot();
  return { peerNode, peerDriver };
}

test("a room id can be used again as soon as its process has crashed", async (t) => {
  const { peerNode, peerDriver } = await peer(t);
  assert.equal(await peerDriver.insert(listing({ processId: "two" })), true);
  await until(() => node.presence.expire("headcount:colyseus:claim:room", 600));
  await peerDriver.shutdown();
  peerNode.kill();
  await waitUntilAlone(node);
  await until(async () => (await driver.query({})).length === 0);
  await waitForLeader(() => node.presence.atomic().incr("count"));
  assert.equal(await driver.insert(listing()), true);
});

test("the subscription of a new room waits until its listing is replicated, and its insert does not", async (t) => {
  const presence = new HeadcountPresence(node);
  const writer = new HeadcountDriver(presence);
  t.after(() => writer.shutdown());
  let confirm;
  t.mock.method(writer, "replicate", () => new Promise((resolve) => (confirm = resolve)));
  assert.equal(await writer.insert(listing()), true);
  const subscribed = [];
  const [listed, unrelated] = ["$room", "$other"].map((topic) =>
    subscribeIPC(presence, topic, () => {}).then(() => subscribed.push(topic)),
  );
  await unrelated;
  assert.deepEqual(subscribed, ["$other"]);
  confirm();
  await listed;
});

test("a durable room stays listed when its process crashes or is cleaned up", async (t) => {
  const { peerNode, peerDriver } = await peer(t);
  await peerDriver.insert(listing({ roomId: "plain", processId: "two" }));
  await peerDriver.insert({ ...listing({ roomId: "durable", processId: "two" }), durable: true });
  await until(async () => (await driver.query({})).length === 2);
  await peerDriver.shutdown();
  peerNode.kill();
  await until(async () => !(await driver.has("plain")));
  await driver.cleanup("two");
  assert.deepEqual(
    (await driver.query({})).map(({ roomId, durable }) => [roomId, durable]),
    [["durable", true]],
  );
});

test("a process does not remove the listing of a durable room that has moved to another", async () => {
  await driver.insert({ ...listing(), durable: true });
  await other.persist({ ...listing({ processId: "two" }), durable: true }, true);
  assert.equal(await driver.remove("room"), false);
  assert.equal((await driver.findOne({ roomId: "room" })).processId, "two");
  assert.equal(await other.remove("room"), true);
});

test("a new listing does not wait for its timeout while another process is paused", async (t) => {
  const healthy = await startNode({ detectionTime: "20s", limits: { subscribeWait: "2s" } });
  t.after(() => healthy.kill());
  const paused = await server("paused", [healthy.me().address], { node: { detectionTime: "20s" } });
  t.after(() => paused.child.kill("SIGKILL"));
  const writer = new HeadcountDriver(new HeadcountPresence(healthy));
  t.after(() => writer.shutdown());
  await writer.boot();
  await waitForReplication(healthy);
  await pause(paused.child);
  const replicate = t.mock.method(healthy, "replicate");
  assert.equal(await writer.persist(listing(), true), true);
  // It would reject if it had waited for the paused process.
  await assert.doesNotReject(replicate.mock.calls[0].result);
  assert.equal(await writer.has("room"), true);
});
