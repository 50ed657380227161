// Room listings, which must behave as in Colyseus' own drivers.
import assert from "node:assert/strict";
import { after, beforeEach, test } from "node:test";

import { initializeRoomCache } from "@colyseus/core";
import { Node } from "headcount";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

const node = await Node.start({ listen: "127.0.0.1:0" });
const [driver, other] = [1, 2].map(() => new HeadcountDriver(new HeadcountPresence(node)));
const listing = (overrides = {}) => initializeRoomCache({ name: "game", roomId: "room", processId: "one", ...overrides });

beforeEach(() => driver.clear());
after(async () => {
  await driver.shutdown();
  await other.shutdown();
  await node.leave();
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
  for (const [roomId, clients, level] of [["a", 1, 3], ["b", 3, 1], ["c", 2, 2]]) {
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
