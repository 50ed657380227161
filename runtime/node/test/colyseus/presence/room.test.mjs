// How game rooms use their presence and their listing, with both versions of Colyseus.
import assert from "node:assert/strict";
import { after, test } from "node:test";

import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { fastPaths } from "../../../dist/native/index.js";
import { NODE_OPTIONS } from "../../harness/nodes.mjs";
import { until } from "../../harness/processes.mjs";
import { checkCommands, checkPubSub } from "./interface.mjs";

/** Exceeds the size limits of topics, keys and fields. */
const LONG = "x".repeat(100_000);

// In seconds. No client consumes its seat reservation here, and the process runs until reservations have expired.
process.env.COLYSEUS_SEAT_RESERVATION_TIME = "1";

const warnings = [];
process.on("warning", ({ name, message }) => name === "HeadcountWarning" && warnings.push(message));

for (const version of ["@colyseus/core", "colyseus-core-0.17"]) {
  const { Room, matchMaker, requestFromIPC, subscribeIPC } = await import(version);
  const presence = new HeadcountPresence(NODE_OPTIONS);
  const driver = new HeadcountDriver(presence);
  await matchMaker.setup(presence, driver);
  await matchMaker.accept();
  after(async () => {
    await matchMaker.gracefullyShutdown();
    await driver.shutdown();
  });

  /** Creates a room with this `onCreate` method. */
  const createRoom = async (onCreate, options = {}) => {
    matchMaker
      .defineRoomType(
        "game",
        class extends Room {
          autoDispose = false;
          onCreate = onCreate;
        },
      )
      .filterBy(["map"]);
    const { roomId } = await matchMaker.createRoom("game", options);
    return matchMaker.getLocalRoomById(roomId);
  };

  test(`${version}: a room uses the whole interface`, async () => {
    const room = await createRoom(async function () {
      await checkCommands(this.presence);
      await checkPubSub(this.presence);
    });
    assert.deepEqual(
      Object.keys(room.presence).sort(),
      ["subscribe", "unsubscribe"],
      "no mutable state is stored on the room's presence",
    );
    await room.disconnect();
  });

  test(`${version}: a room receives its topics until it is disposed`, async () => {
    const [received, receivedByOther] = [[], []];
    const rooms = [];
    for (const list of [received, receivedByOther]) {
      rooms.push(
        await createRoom(function () {
          this.presence.subscribe("news", (message) => list.push(message));
        }),
      );
    }
    await until(async () => (await presence.channels("news")).length === 1);
    await rooms[0].presence.publish("news", { hello: 1 });
    await until(() => receivedByOther.length === 1);
    assert.deepEqual(received, [{ hello: 1 }]);
    await rooms[0].disconnect();
    await presence.publish("news", "late");
    await until(() => receivedByOther.length === 2);
    assert.equal(received.length, 1);
    await rooms[1].disconnect();
    await until(async () => (await presence.channels("news")).length === 0);
  });

  test(`${version}: a failed call emits a warning if ignored, and rejects if awaited`, async () => {
    const circular = {};
    circular.itself = circular;
    const calls = {
      subscribe: [`\0headcount:${LONG}`, () => {}],
      publish: ["topic", { number: 1n }],
      set: ["key", circular],
      hset: [LONG, "field", "value"],
      hincrbyex: [LONG, "field", 1, 9],
    };
    for (const [method, args] of Object.entries(calls)) {
      const before = warnings.length;
      // An unhandled rejection fails the test.
      const room = await createRoom(function () {
        this.presence[method](...args);
      });
      await until(() => warnings.length > before);
      await assert.rejects(room.presence[method](...args), method);
      await room.disconnect();
    }
  });

  test(`${version}: matchmaking works with a filter value that exceeds all size limits`, async (t) => {
    matchMaker
      .defineRoomType(
        "long",
        class extends Room {
          autoDispose = false;
        },
      )
      .filterBy(["map"]);
    const joining = [1, 2].map(() => matchMaker.joinOrCreate("long", { map: LONG }));
    // The second request waits 700 ms for the first, and then creates a room. On a slow machine, it must wait longer.
    const schedule = globalThis.setTimeout;
    t.mock.method(globalThis, "setTimeout", (callback, delay, ...args) =>
      schedule(delay === 700 ? () => Promise.any(joining).then(callback) : callback, delay, ...args),
    );
    const [first, second] = (await Promise.all(joining)).map(({ roomId }) => roomId);
    assert.equal(first, second, "this process counts them");
    await matchMaker.getLocalRoomById(first).disconnect();
  });

  test(`${version}: a game's own keys that start with ch: are ordinary keys`, async () => {
    await presence.set("ch:1", "not a hash");
    await assert.rejects(presence.hincrbyex("ch:1", "map:desert", 1, 1), { code: "WRONGTYPE" });
    const field = "x".repeat(4_097);
    await presence.hincrbyex("ch:2", field, 1, 600);
    assert.deepEqual(await presence.hgetall("ch:2"), { [field]: "1" });
  });

  test(`${version}: a room whose id is a number is found by both forms, and removed`, async () => {
    const room = await createRoom(function () {
      this.roomId = 1234;
    });
    for (const id of [1234, "1234"]) assert.equal((await matchMaker.joinById(id)).roomId, 1234);
    assert.equal((await matchMaker.query({})).length, 1);
    await room.disconnect();
    await until(() => matchMaker.query({}), []);
  });

  test(`${version}: a room that locks itself in onCreate is listed as locked`, async () => {
    for (const lock of [(room) => room.lock(), (room) => void room.lock()]) {
      const room = await createRoom(async function () {
        await lock(this);
        await this.setMetadata({ round: 1 });
      });
      const listed = await matchMaker.query({ name: "game" });
      assert.deepEqual(
        listed.map(({ roomId, locked, metadata }) => ({ roomId, locked, metadata })),
        [{ roomId: room.roomId, locked: true, metadata: { round: 1 } }],
      );
      await room.unlock();
      assert.equal((await matchMaker.query({ roomId: room.roomId }))[0].locked, false);
      await room.disconnect();
    }
  });

  test(`${version}: a listing that cannot be serialized emits a warning`, async () => {
    const room = await createRoom(() => {});
    const before = warnings.length;
    room.setMetadata({ number: 1n });
    await until(() => warnings.length > before);
    await room.setMetadata({ number: 1 });
    assert.deepEqual((await matchMaker.query({ roomId: room.roomId }))[0].metadata, { number: 1 });
    await room.disconnect();
  });

  test(`${version}: a disposed room is not listed again by later updates`, async () => {
    const room = await createRoom(() => {});
    room.onDispose = () => {
      room.lock();
      room.setMatchmaking({ metadata: { round: 2 } });
    };
    await room.disconnect();
    await room.unlock();
    assert.deepEqual(await matchMaker.query({}), []);
  });

  test(`${version}: a room that another process cleaned up by mistake is listed again`, async () => {
    const room = await createRoom(() => {});
    // Simulate a process whose health check timed out.
    await new HeadcountDriver(presence).cleanup(matchMaker.processId);
    await until(async () => (await matchMaker.query({ roomId: room.roomId })).length === 1);
    await room.disconnect();
  });

  test(`${version}: a request to a missing process or room fails immediately`, async () => {
    const timeout = 1_000_000; // ms, far longer than the test may take
    await assert.rejects(requestFromIPC(presence, "p:nobody", undefined, ["game", {}], timeout), {
      message: "ipc_timeout",
    });
    await assert.rejects(matchMaker.remoteRoomCall("nobody", "lock", [], timeout), /timed out/);
  });

  test(`${version}: a health check is retried until the process is reachable`, async (t) => {
    const published = t.mock.method(fastPaths, "publish");
    const request = requestFromIPC(presence, "p:late", "healthcheck", [], 1_000_000);
    await until(() => published.mock.calls.filter(({ arguments: [, topic] }) => topic === "p:late").length > 1);
    await subscribeIPC(presence, "p:late", () => true);
    assert.equal(await request, true);
    await presence.unsubscribe("p:late");
  });

  test(`${version}: a request reaches a room that subscribes shortly afterwards`, async (t) => {
    // The retries end after 200 ms, which must not pass on a slow machine.
    const frozen = Date.now();
    t.mock.method(Date, "now", () => frozen);
    const request = requestFromIPC(presence, "$late", "players", [], 1_000_000);
    await subscribeIPC(presence, "$late", () => 3);
    assert.equal(await request, 3);
    await presence.unsubscribe("$late");
  });
}

test("with another driver, only Colyseus' own increments are those of matchmaking", async (t) => {
  const presence = new HeadcountPresence(NODE_OPTIONS);
  t.after(() => presence.shutdown());
  await presence.set("ch:1", "not a hash");
  for (const args of [
    ["ann", 1, 1],
    ["user:1", 1, 60],
    ["user:1", 5, 1],
  ])
    await assert.rejects(presence.hincrbyex("ch:1", ...args), { code: "WRONGTYPE" });
  // Colyseus could not catch the error for a filter of this length.
  assert.equal(await presence.hincrbyex("ch:game", `map:${LONG}`, 1, 1), 1);
});
